import "./node-version.ts"
import { Converging, Kind, SITE, type Site } from "@lockstep/replication/crdt"
import type { Doc } from "yjs"
import { LiveDoc } from "./yjs/live-doc.ts"

/**
 * A Yjs document as a field of an actor under `crdt()`: texts that several people type at a time, and lists.
 *
 * ```ts
 * readonly page = new YDoc()
 * // in a command
 * this.page.doc.getText("body").insert(0, "Hello")
 * applyUpdate(this.page.doc, updateOfAnEditor) // in any order
 * // in a query
 * return encodeStateAsUpdate(this.page.doc, stateVectorOfAnEditor)
 * ```
 */
export class YDoc extends Converging {
  #live: LiveDoc | undefined
  /** Where that stands: a constructor may have looked at it before it was given its place in an actor. */
  #site: Site | undefined

  constructor() {
    super(Kind.Updates)
  }

  /**
   * The document as the current command or query sees it. Changes count that are made by the end of the
   * command. Later calls reuse the document: keep no reference to it, and remove the observers that you add.
   */
  get doc(): Doc {
    if (this.#live === undefined || this.#site !== this[SITE])
      this.#live = LiveDoc.borrow((this.#site = this[SITE]))
    return this.#live.doc
  }
}
