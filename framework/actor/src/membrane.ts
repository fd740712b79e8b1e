import v8 from "node:v8"
import { type CanonicalValue, copyOfTable, decode, encode, tableSlotOf } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import { hasPrivateMethods } from "./private-field.ts"
import { actorFromFields } from "./row.ts"

/**
 * One way to read an object: a `"property"` or the `"keys"` of a plain object or an array, or an `"entry"` or the
 * `"size"` of a Map or a Set. `"iteration"` reads any part of a Map or a Set.
 */
export type ReadKind = "property" | "keys" | "entry" | "size" | "iteration"

/** Hears of each read below the actor's own fields, before it happens. */
export type ReadListener = (target: object, kind: ReadKind, key?: unknown) => void

/**
 * Gives each object of an actor's state one read-only view, on first use. It is also the handler of the views that are
 * proxies. It aborts at a write, and at whatever else a view cannot do like its original.
 */
export class Membrane implements ProxyHandler<object> {
  protected readonly definition: ActorDefinition
  protected readonly views = new Map<object, object>()
  /** The object behind each view. */
  protected readonly originals = new Map<unknown, object>()
  /** For each view that is a copy, a function that tells whether it is unchanged. */
  readonly #checks: Array<() => boolean> = []
  readonly #onRead: ReadListener | undefined
  #readsLeft: number
  #isAborted = false

  constructor(definition: ActorDefinition, readsMax = Number.POSITIVE_INFINITY, onRead?: ReadListener) {
    this.definition = definition
    this.#onRead = onRead
    this.#readsLeft = readsMax
  }

  /** False once the membrane has aborted, even if the code has caught the error. */
  get isIntact(): boolean {
    try {
      return !this.#isAborted && this.#checks.every((isUnchanged) => isUnchanged())
    } catch {
      return false // the code has changed a value into one that cannot be encoded
    }
  }

  /** Returns a new instance whose fields are views. #private methods would reject a proxy as `this`. */
  instanceFor(actor: object): object {
    const fields = Object.entries(actor).map(([name, value]): [string, CanonicalValue] => [
      name,
      this.wrap(value),
    ])
    const { actorClass } = this.definition
    const instance: object = hasPrivateMethods(actorClass)
      ? actorFromFields(this.definition, Object.fromEntries(fields))
      : withoutConstructor(actorClass.prototype, fields)
    this.expectUnchanged(() => {
      const names = Reflect.ownKeys(instance)
      return (
        names.length === fields.length &&
        fields.every(([name, view], i) => name === names[i] && Object.is(Reflect.get(instance, name), view))
      )
    })
    return instance
  }

  /** Runs code that uses the views. It wraps `structuredClone` and V8's serializer meanwhile, which reject proxies. */
  run<Result>(code: () => Result): Result {
    const [{ structuredClone }, serializer] = [globalThis, v8.Serializer.prototype]
    const writeValue = Reflect.get(serializer, "writeValue")
    const unwrap = (value: unknown): unknown => this.unwrap(value)
    globalThis.structuredClone = (value, options) => structuredClone(this.unwrap(value), options)
    serializer.writeValue = function (value) {
      return writeValue.call(this, unwrap(value))
    }
    try {
      return code()
    } finally {
      globalThis.structuredClone = structuredClone
      serializer.writeValue = writeValue
    }
  }

  /** Returns `value` with the original in place of each proxy. Copies the containers that are not proxies. */
  unwrap<Value>(value: Value): Value
  unwrap(value: unknown): unknown {
    if (typeof value !== "object" || value === null) return value
    const copies = new Map<object, unknown>()
    const visit = (part: unknown): unknown => {
      if (typeof part !== "object" || part === null) return part
      const known = this.originals.get(part) ?? copies.get(part)
      if (known !== undefined) return known
      copies.set(part, part) // ends a cycle
      const copy = mapContainer(part, visit)
      copies.set(part, copy)
      return copy
    }
    return visit(value)
  }

  get(target: object, name: string | symbol, view: object): unknown {
    if (target instanceof Map || target instanceof Set) return this.memberOf(target, name, view)
    this.#onRead?.(target, "property", name)
    return this.wrap(Reflect.get(target, name, view))
  }

  has(target: object, name: string | symbol): boolean {
    this.#onRead?.(target, "property", name)
    return Reflect.has(target, name)
  }

  ownKeys(target: object): Array<string | symbol> {
    this.#onRead?.(target, "keys")
    return Reflect.ownKeys(target)
  }

  getOwnPropertyDescriptor(target: object, name: string | symbol): PropertyDescriptor | undefined {
    this.#onRead?.(target, "property", name)
    const property = Reflect.getOwnPropertyDescriptor(target, name)
    if (property !== undefined)
      property.value = "value" in property ? this.wrap(property.value) : this.abort()
    return property
  }

  set(_target: object, _name: string | symbol, _value: unknown, _view: object): boolean {
    return this.abort()
  }

  deleteProperty(_target: object, _name: string | symbol): boolean {
    return this.abort()
  }

  defineProperty(): never {
    return this.abort()
  }

  setPrototypeOf(): never {
    return this.abort()
  }

  /** The view of a frozen object is not frozen. */
  isExtensible(): never {
    return this.abort()
  }

  preventExtensions(): never {
    return this.abort()
  }

  protected abort(): never {
    this.#isAborted = true
    throw VIEW_ABORTED
  }

  /** Adds a check that the code has changed neither a field nor a table. */
  protected expectUnchanged(isUnchanged: () => boolean): void {
    this.#checks.push(isUnchanged)
  }

  protected wrap<Value>(value: Value): Value
  protected wrap(value: unknown): unknown {
    if (--this.#readsLeft < 0) this.abort()
    if (typeof value !== "object" || value === null) return value
    let view = this.views.get(value)
    if (view === undefined) this.views.set(value, (view = this.createView(value)))
    return view
  }

  protected createView(original: object): object {
    const table = copyOfTable(original)
    if (table !== undefined) {
      const contents = tableSlotOf(table)?.contents
      this.expectUnchanged(() => tableSlotOf(table)?.contents === contents)
      return table
    }
    const view = this.#copyOfLeaf(original) ?? new Proxy(unfrozen(original), this)
    this.originals.set(view, original)
    return view
  }

  /** Dates, bytes and values with #private fields would reject a proxy. Returns undefined for a container. */
  #copyOfLeaf(original: object): object | undefined {
    switch (Object.getPrototypeOf(original)) {
      case null:
      case Object.prototype:
      case Array.prototype:
      case Map.prototype:
      case Set.prototype:
        return undefined
      case Date.prototype: {
        if (Reflect.ownKeys(original).length > 0) return this.abort()
        const copy = new Date(Number(original))
        this.#checks.push(
          () => Reflect.ownKeys(copy).length === 0 && Object.is(Number(copy), Number(original)),
        )
        return copy
      }
      case Buffer.prototype:
      case Uint8Array.prototype: {
        const bytes = original as Uint8Array // checked by prototype
        const copy = Uint8Array.prototype.slice.call(bytes) // the method of a Buffer would not copy
        this.#checks.push(() => Buffer.compare(copy, bytes) === 0)
        return copy
      }
      default: {
        const { values } = this.definition
        if (!values.has(Object.getPrototypeOf(original))) return this.abort()
        const { wire } = values
        const bytes = encode(original, "value", wire)
        const copy: object = Object(decode(bytes, wire))
        if (Object.isFrozen(original)) Object.freeze(copy)
        this.#checks.push(() => encode(copy, "value", wire).equals(bytes))
        return copy
      }
    }
  }

  /** The methods of a Map or a Set need the real object, so each reading method has a substitute. */
  protected memberOf(
    target: Map<unknown, unknown> | Set<unknown>,
    name: string | symbol,
    view: object,
  ): unknown {
    if (!(name in target)) return undefined
    const wrap = (value: unknown): unknown => this.wrap(value)
    const originalOf = (key: unknown): unknown => {
      this.#onRead?.(target, "entry", key)
      return this.originals.get(key) ?? key
    }
    if (name !== "has" && name !== "get") this.#onRead?.(target, name === "size" ? "size" : "iteration")
    switch (name) {
      case "size":
        return target.size
      case "has":
        return (key: unknown) => target.has(originalOf(key))
      case "get":
        return (key: unknown) => wrap(Map.prototype.get.call(target, originalOf(key)))
      case "keys":
      case "values":
        return () => mapIterator(target[name](), wrap)
      case "entries":
        return () => mapIterator(target.entries(), (entry) => entry.map(wrap))
      case Symbol.iterator:
        return this.memberOf(target, target instanceof Map ? "entries" : "values", view)
      case "forEach":
        return (visit: (...args: Array<unknown>) => void, self: unknown) =>
          target.forEach((value, key) => visit.call(self, wrap(value), wrap(key), view))
      default:
        return this.abort()
    }
  }
}

/** Ends code that needs the real actor. It is no fault of that code, so nobody reports it. */
export const VIEW_ABORTED = new TypeError("this view of the actor is read-only")

/** Returns an instance with these fields. Its constructor does not run, because it may be slow. */
function withoutConstructor(prototype: object, fields: ReadonlyArray<readonly [string, unknown]>): object {
  const instance = Object.create(prototype)
  for (const [name, value] of fields)
    if (name in prototype)
      Object.defineProperty(instance, name, { value, writable: true, enumerable: true, configurable: true })
    else instance[name] = value
  return instance
}

/** A proxy must report a frozen object's own values, so it could not return views of them. */
function unfrozen(container: object): object {
  if (Object.isExtensible(container) || container instanceof Map || container instanceof Set) return container
  const copy = mapContainer(container, (item) => item)
  return Array.isArray(copy) && Object.keys(container).length !== copy.length
    ? Object.assign(copy, container)
    : copy
}

/** Returns a copy of a container, with `map` applied to its items. Returns any other object unchanged. */
function mapContainer(value: object, map: (item: unknown) => unknown): object {
  const prototype: object | null = Object.getPrototypeOf(value)
  if (Array.isArray(value)) return value.map(map)
  if (value instanceof Set && prototype === Set.prototype) return new Set(Array.from(value, map))
  if (value instanceof Map && prototype === Map.prototype)
    return new Map(Array.from(value, ([key, item]) => [map(key), map(item)]))
  if (prototype !== Object.prototype && prototype !== null) return value
  const properties = Object.getOwnPropertyDescriptors(value)
  for (const property of Object.values(properties))
    if ("value" in property) Object.assign(property, { value: map(property.value), configurable: true })
  return Object.create(prototype, properties)
}

/** Unlike a generator, the result stays open after a `break`, as the iterators of Map and Set do. */
function mapIterator<Item>(items: Iterator<Item>, map: (item: Item) => unknown): Iterator<unknown> {
  return Object.assign(Object.create(ITERATOR_PROTOTYPE), {
    next() {
      const step = items.next()
      return step.done === true ? step : { done: false, value: map(step.value) }
    },
  })
}

/** Holds `Symbol.iterator`, and helpers such as `toArray()`. */
const ITERATOR_PROTOTYPE: object = Object.getPrototypeOf(Object.getPrototypeOf([].values()))
