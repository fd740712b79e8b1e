import { asOwnWork, type StateChanges } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import { Membrane } from "./membrane.ts"
import { type Collection, refill, type WriteLog } from "./write-log.ts"

const { isDate, isMap, isProxy, isSet, isUint8Array } = process.getBuiltinModule("node:util").types

/**
 * A stand-in for a large actor during one command. Its views write through to the actor's objects, and record each
 * write, so that checking or undoing the command need not visit the whole state. Fields and tables change only in
 * {@link instance}. Unless the recording view `isIntact` afterwards, the command must be undone and run on a real actor.
 */
export class RecordingView extends Membrane implements StateChanges {
  readonly instance: object
  readonly written = new Set<unknown>()
  readonly log: WriteLog
  #isCommitted = false

  /** Returns undefined if a field can have no view. */
  static of(definition: ActorDefinition, actor: object, log: WriteLog): RecordingView | undefined {
    try {
      return new RecordingView(definition, actor, log)
    } catch {
      return undefined
    }
  }

  private constructor(definition: ActorDefinition, actor: object, log: WriteLog) {
    super(definition)
    this.log = log
    this.instance = this.instanceFor(actor)
  }

  readonly isChecked = (value: object): boolean => this.originals.has(this.views.get(value))

  /** Makes {@link instance} a real actor, by replacing each view with its original. Returns false if that is impossible. */
  commit(): boolean {
    return (this.#isCommitted = this.isIntact && asOwnWork(() => this.#replaceViews()))
  }

  #replaceViews(): boolean {
    const objects = new Set([this.instance, ...this.written])
    for (const object of objects) {
      if (typeof object !== "object" || object === null || ArrayBuffer.isView(object)) continue
      if (this.isChecked(object)) continue
      const originalOf = (value: unknown): unknown => this.originals.get(value) ?? (objects.add(value), value)
      if (isProxy(object) || !replaceParts(object, originalOf)) return false
    }
    return true
  }

  override get(target: object, name: string | symbol, view: object): unknown {
    const isNative = Array.isArray(target) && (MOVING.has(name) || SEARCHING.has(name))
    if (!isNative) return super.get(target, name, view)
    // These methods run on the original array, because the view would wrap every item that they move or compare.
    return (...args: Array<unknown>): unknown => {
      if (MOVING.has(name)) this.#beforeWrite(target)
      const originals = args.map((one) => (MOVING.has(name) ? this.#store(one) : this.#originalOf(one)))
      const result: unknown = Reflect.apply(Reflect.get(target, name), target, originals)
      return name === "splice" ? Array.from(Object(result), (one) => this.wrap(one)) : this.wrap(result)
    }
  }

  override set(target: object, name: string | symbol, value: unknown, view: object): boolean {
    const isOwn = this.views.get(target) === view && !(target instanceof Map || target instanceof Set)
    if (!isOwn || typeof name === "symbol" || name === "__proto__") return this.abort()
    if (Array.isArray(target) && name === "length")
      for (let i = Math.max(Number(value), 0); i < target.length; i++) this.#beforeWrite(target, { key: i })
    this.#beforeWrite(target, { key: name })
    return Reflect.set(target, name, this.#store(value))
  }

  override deleteProperty(target: object, name: string | symbol): boolean {
    if (target instanceof Map || target instanceof Set) return this.abort()
    this.#beforeWrite(target, Array.isArray(target) ? { key: name } : undefined)
    return Reflect.deleteProperty(target, name)
  }

  protected override memberOf(target: Collection, name: string | symbol, view: object): unknown {
    switch (name in target && name) {
      case "set":
      case "add":
        return (key: unknown, value: unknown) => {
          const stored = this.#store(key)
          this.#beforeWrite(target, { key: stored })
          if (target instanceof Map) target.set(stored, this.#store(value))
          else target.add(stored)
          return view
        }
      case "delete":
      case "clear":
        return (key: unknown) => {
          this.#beforeWrite(target)
          return name === "clear" ? target.clear() : target.delete(this.#originalOf(key))
        }
      case "getOrInsert":
      case "getOrInsertComputed":
        return (key: unknown, value: unknown) => {
          const map = view as Map<unknown, unknown> // only a Map has these methods
          if (!map.has(key)) map.set(key, name === "getOrInsert" ? value : Object(value)(key))
          return map.get(key)
        }
      default:
        return super.memberOf(target, name, view)
    }
  }

  /** The command gets dates and bytes themselves, so that it can change them in place. */
  protected override createView(original: object): object {
    const isPlain = (): boolean => Object.isExtensible(original) && Reflect.ownKeys(original).length === 0
    if (isDate(original) && isPlain()) super.expectUnchanged(isPlain)
    else if (!isUint8Array(original)) return super.createView(original)
    this.log.saveContents(original)
    return original
  }

  protected override expectUnchanged(): void {}

  /** A view that outlives the commit, as in a timer, returns the actor's own objects. */
  protected override wrap<Value>(value: Value): Value {
    return this.#isCommitted ? value : super.wrap(value)
  }

  /** `entry` is the one property or key that will be assigned. Without it, any part of `target` may change. */
  #beforeWrite(target: object, entry?: { readonly key: unknown }): void {
    // The view of a frozen object has a copy as its target.
    if (!this.views.has(target)) this.abort()
    if (!this.#isCommitted) this.log.save(target, entry)
  }

  /** Returns what to store for a value. A new object gets no view, so that it stays equal to the code's reference. */
  #store(value: unknown): unknown {
    const original = this.originals.get(value)
    if (original !== undefined) return original
    this.written.add(value)
    if (typeof value === "object" && value !== null) this.views.getOrInsert(value, value)
    return value
  }

  #originalOf(value: unknown): unknown {
    return this.originals.get(value) ?? value
  }
}

const MOVING: ReadonlySet<unknown> = new Set(["shift", "unshift", "splice"])
const SEARCHING: ReadonlySet<unknown> = new Set(["includes", "indexOf", "lastIndexOf"])

/** Applies `replace` to the properties and entries of an object, in place. Returns false if it cannot. */
function replaceParts(object: object, replace: (part: unknown) => unknown): boolean {
  const names = Object.getOwnPropertyNames(object)
  if (isMap(object) || isSet(object)) {
    // A subclass or an own property could replace the methods that read and refill it.
    const prototype: unknown = Object.getPrototypeOf(object)
    if (names.length > 0 || (prototype !== Map.prototype && prototype !== Set.prototype)) return false
    refill(
      object,
      Array.from(object.entries(), ([key, value]) => [replace(key), replace(value)]),
    )
  }
  return names.every((name) => {
    const part: unknown = Object.getOwnPropertyDescriptor(object, name)?.value
    const value = typeof part === "object" ? replace(part) : part
    return Object.is(value, part) || Reflect.set(object, name, value)
  })
}
