import { asOwnWork } from "@lockstep/core"

export type Collection = Map<unknown, unknown> | Set<unknown>

/** Saves the parts of objects that one command overwrites, and restores them in place. */
export class WriteLog {
  /** Undefined once the log has given up. */
  #steps: Array<() => void> | undefined = []
  /** The objects of which a step has a complete copy. */
  readonly #copied = new Set<object>()
  readonly #atCollection: "copy" | "give up"

  /** `atCollection` says what to do if only a copy of a whole collection, however large, could undo a write. */
  constructor(atCollection: "copy" | "give up") {
    this.#atCollection = atCollection
  }

  /** Saves one property or entry. Without `entry`, it saves them all, which also restores their order. */
  save(target: object, entry: { readonly key: unknown } | undefined): void {
    if (entry === undefined && this.#atCollection === "give up") this.#steps = undefined
    if (this.#steps === undefined || this.#copied.has(target)) return
    if (entry === undefined) this.#copied.add(target)
    this.#steps.push(entry === undefined ? restorerOfAll(target) : restorerOf(target, entry.key))
  }

  /** Saves a date or bytes, whose writes no proxy can see. */
  saveContents(leaf: Date | Uint8Array): void {
    if (leaf instanceof Uint8Array)
      this.#steps?.push(leaf.set.bind(leaf, Uint8Array.prototype.slice.call(leaf)))
    else this.#steps?.push(leaf.setTime.bind(leaf, leaf.getTime()))
  }

  /** Returns false, and changes nothing, if the log has given up. */
  undo(): boolean {
    asOwnWork(() => this.#steps?.toReversed().forEach((step) => step()))
    return this.#steps !== undefined
  }
}

function restorerOf(target: object, key: unknown): () => void {
  if (target instanceof Map || target instanceof Set) {
    if (!target.has(key)) return () => target.delete(key)
    return target instanceof Map ? target.set.bind(target, key, target.get(key)) : () => {}
  }
  const name = key as PropertyKey // the name of a proxy's trap
  const property = Object.getOwnPropertyDescriptor(target, name)
  const length = Array.isArray(target) ? target.length : undefined
  return () => {
    if (property === undefined) Reflect.deleteProperty(target, name)
    else Reflect.defineProperty(target, name, property)
    if (length !== undefined) Reflect.set(target, "length", length)
  }
}

function restorerOfAll(target: object): () => void {
  if (target instanceof Map || target instanceof Set) {
    const [keys, values] = [[...target.keys()], [...target.values()]] // much faster than copying the entries
    return () =>
      refill(
        target,
        keys.map((key, i) => [key, values[i]]),
      )
  }
  if (Array.isArray(target)) {
    const items = target.slice()
    return () => {
      Reflect.set(target, "length", 0)
      Object.assign(target, items, { length: items.length })
    }
  }
  const properties = Object.getOwnPropertyDescriptors(target)
  return () => {
    for (const name of Object.getOwnPropertyNames(target)) Reflect.deleteProperty(target, name)
    Object.defineProperties(target, properties)
  }
}

export function refill(collection: Collection, entries: ReadonlyArray<readonly [unknown, unknown]>): void {
  collection.clear()
  for (const [key, value] of entries)
    if (collection instanceof Map) collection.set(key, value)
    else collection.add(key)
}
