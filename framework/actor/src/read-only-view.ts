import {
  type CanonicalValue,
  copyOfTable,
  decode,
  encode,
  tableSlotOf,
  type ValueClasses,
} from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import { isActorError } from "./outcome.ts"
import { ignoreRejection, isThenable } from "./promise.ts"
import { actorFromFields } from "./row.ts"

/**
 * One way to read an object: a `"property"` or the `"keys"` of a plain object or an array, or an `"entry"` or the
 * `"size"` of a Map or a Set. `"iteration"` reads any part of a Map or a Set.
 */
export type ReadKind = "property" | "keys" | "entry" | "size" | "iteration"

/** Hears of each read below the actor's own fields, before it happens. */
export type ReadListener = (target: object, kind: ReadKind, key?: unknown) => void

/**
 * Runs synchronous code on a view of an actor, through which the actor cannot change. The cost follows the code's
 * reads, and not the actor's size. The result may contain the actor's own objects. An `ActorError` is rethrown.
 *
 * Returns undefined if the code needs the real actor: it has tried to write, has read more than `readsMax` values,
 * has returned a promise, or has thrown another error, of which a proxy may be the cause.
 */
export function tryReadOnly<Value>(
  definition: ActorDefinition,
  actor: object,
  read: (view: object, originals: ReadonlyMap<unknown, object>) => Value,
  readsMax = Number.POSITIVE_INFINITY,
  onRead?: ReadListener,
): { readonly value: Value } | undefined {
  const membrane = new Membrane(definition.values, readsMax, onRead)
  const { structuredClone } = globalThis
  globalThis.structuredClone = (value, options) => structuredClone(membrane.unwrap(value), options) // it rejects proxies
  try {
    const result = read(membrane.instanceFor(definition, actor), membrane.originals)
    if (isThenable(result)) {
      ignoreRejection(result)
      return undefined
    }
    const value = membrane.unwrap(result)
    return membrane.isIntact ? { value } : undefined
  } catch (error) {
    if (isActorError(error) && membrane.isIntact) throw error
    return undefined
  } finally {
    globalThis.structuredClone = structuredClone
  }
}

/** Gives each object of the state one view, on first use. It is also the handler of the views that are proxies. */
class Membrane implements ProxyHandler<object> {
  readonly #views = new Map<object, object>()
  readonly #originals = new Map<unknown, object>()
  /** For each view that is a copy, a function that tells whether it is unchanged. */
  readonly #checks: Array<() => boolean> = []
  readonly #onRead: ReadListener | undefined
  readonly #values: ValueClasses
  #readsLeft: number
  #isAborted = false

  constructor(values: ValueClasses, readsMax: number, onRead: ReadListener | undefined) {
    this.#values = values
    this.#onRead = onRead
    this.#readsLeft = readsMax
  }

  /** The object behind each view. */
  get originals(): ReadonlyMap<unknown, object> {
    return this.#originals
  }

  /** False after an attempt to write, even if the code has caught the error. */
  get isIntact(): boolean {
    return !this.#isAborted && this.#checks.every((isUnchanged) => isUnchanged())
  }

  /** Returns a new instance whose fields are views. #private methods would reject a proxy as `this`. */
  instanceFor(definition: ActorDefinition, actor: object): object {
    const fields = Object.entries(actor).map(([name, value]): [string, CanonicalValue] => [
      name,
      this.#wrap(value),
    ])
    const instance = actorFromFields(definition, Object.fromEntries(fields))
    this.#checks.push(() => {
      const names = Reflect.ownKeys(instance)
      return (
        names.length === fields.length &&
        fields.every(([name, view], i) => name === names[i] && Object.is(Reflect.get(instance, name), view))
      )
    })
    return instance
  }

  /** Returns `value` with the original in place of each proxy. Copies the containers that are not proxies. */
  unwrap<Value>(value: Value): Value
  unwrap(value: unknown): unknown {
    const copies = new Map<object, unknown>()
    const visit = (part: unknown): unknown => {
      if (typeof part !== "object" || part === null) return part
      const known = this.#originals.get(part) ?? copies.get(part)
      if (known !== undefined) return known
      copies.set(part, part) // ends a cycle
      const copy = mapContainer(part, visit)
      copies.set(part, copy)
      return copy
    }
    return visit(value)
  }

  get(target: object, name: string | symbol, view: object): unknown {
    if (target instanceof Map || target instanceof Set) return this.#memberOf(target, name, view)
    this.#onRead?.(target, "property", name)
    return this.#wrap(Reflect.get(target, name, view))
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
      property.value = "value" in property ? this.#wrap(property.value) : this.#abort()
    return property
  }

  readonly #abort = (): never => {
    this.#isAborted = true
    throw ABORTED
  }
  readonly set = this.#abort
  readonly defineProperty = this.#abort
  readonly deleteProperty = this.#abort
  readonly setPrototypeOf = this.#abort
  readonly isExtensible = this.#abort // the view of a frozen object is not frozen
  readonly preventExtensions = this.#abort

  #wrap<Value>(value: Value): Value
  #wrap(value: unknown): unknown {
    if (--this.#readsLeft < 0) this.#abort()
    if (typeof value !== "object" || value === null) return value
    let view = this.#views.get(value)
    if (view === undefined) this.#views.set(value, (view = this.#createView(value)))
    return view
  }

  #createView(original: object): object {
    const view = this.#copyOfLeaf(original) ?? new Proxy(unfrozen(original), this)
    this.#originals.set(view, original)
    return view
  }

  /** Dates, bytes, tables and values with #private fields would reject a proxy. Returns undefined for a container. */
  #copyOfLeaf(original: object): object | undefined {
    switch (Object.getPrototypeOf(original)) {
      case Object.prototype:
      case Array.prototype:
      case Map.prototype:
      case Set.prototype:
        return undefined
      case Date.prototype: {
        if (Reflect.ownKeys(original).length > 0) return this.#abort()
        const copy = new Date(Number(original))
        this.#checks.push(() => Object.is(Number(copy), Number(original)))
        return copy
      }
      case Uint8Array.prototype: {
        const bytes = original as Uint8Array // checked by prototype
        const copy = bytes.slice()
        this.#checks.push(() => Buffer.compare(copy, bytes) === 0)
        return copy
      }
      default: {
        const table = copyOfTable(original)
        if (table !== undefined) {
          const contents = tableSlotOf(table)?.contents
          this.#checks.push(() => tableSlotOf(table)?.contents === contents)
          return table
        }
        if (!this.#values.has(Object.getPrototypeOf(original))) return this.#abort()
        const { wire } = this.#values
        const bytes = encode(original, "value", wire)
        const copy: object = Object(decode(bytes, wire))
        this.#checks.push(() => encode(copy, "value", wire).equals(bytes))
        return copy
      }
    }
  }

  /** The methods of a Map or a Set need the real object, so each reading method has a substitute. */
  #memberOf(target: Map<unknown, unknown> | Set<unknown>, name: string | symbol, view: object): unknown {
    if (!(name in target)) return undefined
    const wrap = (value: unknown): unknown => this.#wrap(value)
    const originalOf = (key: unknown): unknown => {
      this.#onRead?.(target, "entry", key)
      return this.#originals.get(key) ?? key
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
        return this.#memberOf(target, target instanceof Map ? "entries" : "values", view)
      case "forEach":
        return (visit: (...args: Array<unknown>) => void, self: unknown) =>
          target.forEach((value, key) => visit.call(self, wrap(value), wrap(key), view))
      default:
        return this.#abort()
    }
  }
}

const ABORTED = new TypeError("this view of the actor is read-only")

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
  const prototype: unknown = Object.getPrototypeOf(value)
  if (Array.isArray(value)) return value.map(map)
  if (value instanceof Set && prototype === Set.prototype) return new Set(Array.from(value, map))
  if (value instanceof Map && prototype === Map.prototype)
    return new Map(Array.from(value, ([key, item]) => [map(key), map(item)]))
  if (prototype !== Object.prototype) return value
  const properties = Object.getOwnPropertyDescriptors(value)
  for (const property of Object.values(properties))
    if ("value" in property) Object.assign(property, { value: map(property.value), configurable: true })
  return Object.defineProperties({}, properties)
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
