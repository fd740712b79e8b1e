import { isDeepStrictEqual } from "node:util"
import {
  ContentAny,
  ContentBinary,
  ContentEmbed,
  ContentFormat,
  createID,
  type Doc,
  findIndexSS,
  getItem,
  type ID,
  Item,
  type Transaction,
  UpdateEncoderV1,
} from "yjs"

/**
 * How the running command or query got hold of an object in a Yjs document: by reading the object from the
 * document, or by inserting it.
 */
type Access = "read" | "inserted"

/**
 * Detects in-place mutation of plain objects, arrays and byte arrays in a Yjs document. Yjs returns them by
 * reference and emits no update when they change, so the change would exist only in one replica's memory.
 */
export class MutationDetector {
  readonly #doc: Doc
  readonly #onAccess: () => void
  readonly #ids = new WeakMap<object, ID>()
  readonly #held = new Map<object, { access: Access; readonly bytes: Uint8Array }>()

  constructor(doc: Doc, onAccess: () => void) {
    this.#doc = doc
    this.#onAccess = onAccess
    doc.on("beforeObserverCalls", (transaction) => this.#watchNew(transaction))
  }

  /**
   * Checks the tracked values that are still in the document for in-place mutation, and then stops tracking
   * all values.
   *
   * The returned set contains `"read"` if a value read from the document was mutated, and `"inserted"` if a
   * newly inserted value was mutated. The set is empty if no value was mutated.
   */
  takeChanges(): ReadonlySet<Access> {
    const changed = new Set<Access>()
    for (const [value, { access, bytes }] of this.#held) {
      const id = this.#ids.get(value)
      if (id === undefined || getItem(this.#doc.store, id).deleted) continue
      if (!isDeepStrictEqual(bytesOf(value), bytes)) changed.add(access)
      else if (!isPlain(value)) changed.add("inserted") // Yjs stored a different value, such as {} for a Date
    }
    this.#held.clear()
    return changed
  }

  #watchNew({ beforeState, afterState, local }: Transaction): void {
    for (const [client, end] of afterState) {
      const start = beforeState.get(client) ?? 0
      if (start === end) continue
      const structs = this.#doc.store.clients.get(client) ?? []
      for (const struct of structs.slice(findIndexSS(structs, start)))
        for (const [i, value] of struct instanceof Item ? this.#watch(struct.content).entries() : []) {
          if (typeof value !== "object" || value === null) continue
          this.#replace(value, createID(client, struct.id.clock + i))
          if (local) this.#hold(value, "inserted")
        }
    }
  }

  /**
   * Records that `value` is now stored in the Yjs item `id`.
   *
   * The caller may have mutated the value and then stored it again, which deletes the value's previous item.
   * In that case the detector forgets the mutation. The new item contains the mutated value, so Yjs
   * replicates the change.
   */
  #replace(value: object, id: ID): void {
    const before = this.#ids.get(value)
    if (before !== undefined && getItem(this.#doc.store, before).deleted) this.#held.delete(value)
    this.#ids.set(value, id)
  }

  /**
   * Instruments a Yjs item's content so that every object read from it is tracked for in-place mutation.
   * Returns the values that the content holds.
   */
  #watch(content: Item["content"]): ReadonlyArray<unknown> {
    if (content instanceof ContentAny) return this.#watchList(content).arr
    if (content instanceof ContentBinary) return this.#watchProperty(content, "content")
    if (content instanceof ContentEmbed) return this.#watchProperty(content, "embed")
    if (content instanceof ContentFormat) return this.#watchProperty(content, "value")
    return []
  }

  #watchList(content: ContentAny): ContentAny {
    content.getContent = () =>
      new Proxy(content.arr, { get: (list, key) => this.#hold(Reflect.get(list, key), "read") })
    content.splice = (offset) => this.#watchList(ContentAny.prototype.splice.call(content, offset))
    return content
  }

  #watchProperty(content: object, name: string): ReadonlyArray<unknown> {
    const value: unknown = Reflect.get(content, name)
    if (typeof value === "object")
      Object.defineProperty(content, name, { get: () => this.#hold(value, "read") })
    return [value]
  }

  #hold(value: unknown, access: Access): unknown {
    if (typeof value !== "object" || value === null) return value
    const held = this.#held.get(value)
    if (held === undefined) this.#held.set(value, { access, bytes: bytesOf(value) })
    else if (access === "read") held.access = access
    this.#onAccess()
    return value
  }
}

function bytesOf(value: object): Uint8Array {
  const encoder = new UpdateEncoderV1()
  encoder.writeAny(value)
  return encoder.toUint8Array()
}

function isPlain(value: unknown): boolean {
  if (typeof value !== "object" || value === null) return typeof value !== "function"
  if (value instanceof Uint8Array) return true
  return (Array.isArray(value) || value.constructor === Object) && Object.values(value).every(isPlain)
}
