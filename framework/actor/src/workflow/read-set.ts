import type { ReadKind, ReadListener } from "../membrane.ts"
import { descriptorOf } from "../method-metadata.ts"

/** One read of an actor's state. It holds no object of that state. */
interface Read {
  /** The read that returned the object. Undefined for the actor itself. */
  readonly parent: Read | undefined
  readonly kind: ReadKind
  readonly key: unknown
  readonly summary: unknown
}

const READS_MAX = 64

/** The reads of a run's conditions. While they all give the same values, so do the conditions. */
export class ReadSet {
  #reads: Array<Read> | undefined = []
  readonly #actor: object
  readonly #origins = new Map<unknown, Read>()

  constructor(actor: object) {
    this.#actor = actor
  }

  /** Parents come first. Undefined if the conditions depend on something else, or have read too much. */
  get reads(): ReadonlyArray<Read> | undefined {
    return this.#reads
  }

  invalidate(): void {
    this.#reads = undefined
  }

  /** Notes a read of `this`. A getter can reach every field, and so can a read without a name. */
  noteField(name: string | symbol | undefined): void {
    const actor = this.#actor
    if (name !== undefined && descriptorOf(actor, name)?.get === undefined)
      return this.note(actor, "property", name)
    this.note(actor, "keys")
    for (const field of Object.keys(actor)) this.note(actor, "property", field)
  }

  readonly note: ReadListener = (target, kind, key) => {
    const [reads, parent] = [this.#reads, this.#origins.get(target)]
    if (reads === undefined) return
    if (isObject(key) || (parent === undefined && target !== this.#actor)) return this.invalidate()
    if (reads.some((one) => one.parent === parent && one.kind === kind && one.key === key)) return
    const value = valueOf(target, kind, key)
    const read = { parent, kind, key, summary: summaryOf(value) }
    // Code can compare two paths to one object, which their summaries would not show.
    if (read.summary === UNKNOWN || this.#origins.has(value) || reads.push(read) > READS_MAX)
      return this.invalidate()
    if (isObject(value)) this.#origins.set(value, read)
  }
}

/** A read that readers share. A child's readers are among those of its parent. */
interface Node<Reader> {
  readonly read: Read
  readonly siblings: Map<unknown, Node<Reader>>
  readonly readers: Set<Reader>
  children: Children<Reader> | undefined
}

type Children<Reader> = Map<ReadKind, Map<unknown, Node<Reader>>>

/** The read sets for one actor, as a tree. It compares values, so the actor may be rebuilt between two uses. */
export class ReadIndex<Reader> {
  readonly #fields: Children<Reader> = new Map()
  readonly #nodes = new Map<Reader, ReadonlyArray<Node<Reader>>>()

  /** The reads must be of the state that `changedReaders` saw last, and those readers must have been deleted. */
  add(reader: Reader, reads: ReadonlyArray<Read>): void {
    const nodes = new Map<Read | undefined, Node<Reader>>()
    for (const read of reads) {
      const parent = nodes.get(read.parent)
      const children: Children<Reader> = parent === undefined ? this.#fields : (parent.children ??= new Map())
      const siblings = children.get(read.kind) ?? new Map<unknown, Node<Reader>>()
      const node = siblings.get(read.key) ?? { read, siblings, readers: new Set(), children: undefined }
      children.set(read.kind, siblings.set(read.key, node))
      node.readers.add(reader)
      nodes.set(read, node)
    }
    this.#nodes.set(reader, [...nodes.values()])
  }

  /** Returns the number of reads that the reader had. */
  delete(reader: Reader): number {
    const nodes = this.#nodes.get(reader) ?? []
    this.#nodes.delete(reader)
    for (const { read, siblings, readers } of nodes)
      if (readers.delete(reader) && readers.size === 0) siblings.delete(read.key)
    return nodes.length
  }

  /** Repeats each distinct read once, and returns the readers of those that give another value. */
  changedReaders(actor: object | undefined): ReadonlySet<Reader> {
    if (actor === undefined) return new Set(this.#nodes.keys())
    const [changed, seen] = [new Set<Reader>(), new Set<object>()]
    const visit = (target: object, children: Children<Reader> | undefined): void => {
      for (const siblings of children?.values() ?? [])
        for (const node of siblings.values()) {
          const { kind, key, summary } = node.read
          const value = valueOf(target, kind, key)
          if (!isSame(summaryOf(value), summary) || (isObject(value) && seen.has(value)))
            for (const reader of node.readers) changed.add(reader)
          else if (isObject(value)) {
            seen.add(value)
            visit(value, node.children)
          }
        }
    }
    try {
      visit(actor, this.#fields)
    } catch {
      return new Set(this.#nodes.keys()) // the state is not data, as with a proxy that throws
    }
    return changed
  }
}

const ABSENT = Symbol("absent")
const UNKNOWN = Symbol("unknown")
const CONTAINERS: ReadonlySet<unknown> = new Set([
  Object.prototype,
  Array.prototype,
  Map.prototype,
  Set.prototype,
])
/** A longer text is not kept, because its actor may leave the memory. */
const TEXT_LENGTH_MAX = 1024

/** Runs no getter. An inherited property is absent, because its object's summary stands for it. */
function valueOf(target: object, kind: ReadKind, key: unknown): unknown {
  if (kind === "keys") return JSON.stringify(Object.keys(target))
  if (kind === "property") {
    const property = Reflect.getOwnPropertyDescriptor(target, key as PropertyKey) // as a proxy's trap got it
    return property === undefined ? ABSENT : "value" in property ? property.value : UNKNOWN
  }
  if (kind === "iteration" || !(target instanceof Map || target instanceof Set)) return UNKNOWN
  if (kind === "size") return target.size
  if (!target.has(key)) return ABSENT
  return target instanceof Map ? target.get(key) : true
}

/** Returns all that code can learn of a value without a further read. For a container, that is its prototype. */
function summaryOf(value: unknown): unknown {
  if (!isObject(value)) return typeof value === "string" && value.length > TEXT_LENGTH_MAX ? UNKNOWN : value
  const prototype: unknown = Object.getPrototypeOf(value)
  if (prototype === Date.prototype) return new Date(Number(value))
  return CONTAINERS.has(prototype) ? prototype : UNKNOWN
}

function isSame(a: unknown, b: unknown): boolean {
  return Object.is(a, b) || (a instanceof Date && b instanceof Date && a.getTime() === b.getTime())
}

function isObject(value: unknown): value is object {
  return typeof value === "object" ? value !== null : typeof value === "function"
}
