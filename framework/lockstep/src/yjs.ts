import "./node-version.ts"
import {
  APPLY_UPDATES_SYMBOL,
  Crdt,
  NodeKind,
  NODE_REF_SYMBOL,
  type NodeRef,
  registerUpdatesReader,
} from "@lockstep/replication/crdt"
import { applyUpdate, type Doc, mergeUpdates } from "yjs"
import { CachedYDoc } from "./yjs/cached-ydoc.ts"
import { contentsOfUpdates } from "./yjs/contents.ts"

registerUpdatesReader(contentsOfUpdates)

/**
 * A Yjs document as an actor field under `crdt()`, for collaboratively edited text and lists.
 *
 * In a command, edit `doc` directly or pass an editor's updates to Yjs's `applyUpdate`, in any order. In a
 * query, `encodeStateAsUpdate(doc, editorStateVector)` returns the changes that an editor is missing.
 *
 * @example
 * ```ts
 * import { YDoc } from "lockstep/yjs"
 *
 * const page = new YDoc() // in an actor: readonly page = new YDoc()
 * page.doc.getText("body").insert(0, "Hello")
 * ```
 */
export class YDoc extends Crdt {
  #live: CachedYDoc | undefined
  /**
   * The node of the actor's stored state from which `#live` was loaded. Used to detect that `#live` must be
   * reloaded. This happens if an actor's constructor reads `doc` before Lockstep connects the field to the
   * stored state.
   */
  #ref: NodeRef | undefined

  constructor() {
    super(NodeKind.Updates)
  }

  /**
   * The Yjs document as the current command or query sees it. Changes made before the command ends are
   * stored. Later calls reuse the document, so keep no reference to it and remove any observers that you add.
   */
  get doc(): Doc {
    if (this.#live === undefined || this.#ref !== this[NODE_REF_SYMBOL])
      this.#live = CachedYDoc.borrow((this.#ref = this[NODE_REF_SYMBOL]))
    return this.#live.doc
  }

  /** @internal */
  override [APPLY_UPDATES_SYMBOL](updates: ReadonlyArray<Uint8Array>): void {
    if (updates.length === 0) return
    const { doc } = this
    const { clientID } = doc
    // The updates may be this replica's own, and Yjs would take that for a collision of ids.
    doc.clientID = -1
    applyUpdate(doc, mergeUpdates([...updates]))
    doc.clientID = clientID
  }
}
