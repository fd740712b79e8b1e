import "./node-version.ts"
import { digest } from "@lockstep/core"
import { Converging, Kind, partsOf, SITE, textOf, valueOf } from "@lockstep/replication/merging"
import { applyUpdate, Doc, encodeStateAsUpdate, mergeUpdates } from "yjs"

/**
 * A Yjs document as a field of an actor under `crdt()`: texts that several people type at a time, and lists.
 *
 * ```ts
 * readonly page = new YDoc()
 * // in a command
 * this.page.doc.getText("body").insert(0, "Hello")
 * applyUpdate(this.page.doc, updateOfAnEditor)
 * // in a query
 * return encodeStateAsUpdate(this.page.doc, stateVectorOfAnEditor)
 * ```
 */
export class YDoc extends Converging {
  #doc: Doc | undefined
  /** Where that stands: a constructor may have looked at it before it was given its place in an actor. */
  #site = this[SITE]
  /** What these commands did so far. */
  #written: Uint8Array | undefined

  constructor() {
    super(Kind.Updates)
  }

  /** The document as the current command or query sees it. Changes count that are made by the end of the command. */
  get doc(): Doc {
    if (this.#doc === undefined || this.#site !== this[SITE]) this.#doc = this.#open()
    return this.#doc
  }

  #open(): Doc {
    this.#site = this[SITE]
    const { drafted } = this.#site // by an earlier command of the batch, if a later one was rolled back
    this.#written = drafted === undefined ? undefined : (valueOf(String(drafted)) as Uint8Array) // as it was written
    const doc = new Doc()
    const updates = partsOf(this).map(({ value }) => valueOf(String(value)) as Uint8Array) // as it was written
    if (updates.length > 0) applyUpdate(doc, mergeUpdates(updates))
    const { writer } = this.#site
    // Yjs takes another one if what it is given is of the same, so this comes last
    if (writer !== undefined) doc.clientID = clientOf(writer)
    const isScattered = isMostlySmall(updates)
    doc.on("update", (update: Uint8Array) => this.#write(doc, update, isScattered))
    return doc
  }

  #write(doc: Doc, update: Uint8Array, isScattered: boolean): void {
    const site = this.#site
    if (this.#written !== undefined) this.#written = mergeUpdates([this.#written, update])
    else if (isScattered) {
      // one state takes the place of all updates that it consists of; what others write meanwhile stays beside it
      site.clear()
      this.#written = encodeStateAsUpdate(doc)
    } else this.#written = update
    site.put(textOf(this.#written, "update"))
  }
}

/**
 * Yjs names what was typed by client and number, so a client must never begin again with an older state. A writer does not: a disk that may have lost something takes
 * another name. Two writers have the same client with the chance of a broken memory.
 */
function clientOf(writer: string): number {
  return Number.parseInt(digest(writer).slice(0, 13), 16) // 52 bits
}

/** Whether it is time to make one of them: so seldom that this costs no more than the typing itself. */
function isMostlySmall(updates: ReadonlyArray<Uint8Array>): boolean {
  const sizes = updates.map(({ length }) => length)
  const total = sizes.reduce((sum, size) => sum + size, 0)
  return total > SCATTERED_BYTES && total > SCATTERED_TIMES * Math.max(...sizes)
}

const SCATTERED_BYTES = 1024
/** More than two: replicas that do it at the same time leave a state each. */
const SCATTERED_TIMES = 4
