import { applyUpdate, convertUpdateFormatV2ToV1, type Doc, mergeUpdates } from "yjs"

/** A Yjs update with no items and no deletions. Applying it makes Yjs retry its pending updates. */
const EMPTY_UPDATE = Uint8Array.of(0, 0)

/**
 * Calls `report` with the insertions and deletions that reach `doc` before the updates they depend on. Yjs
 * holds such changes as pending and emits no `update` event for them. Changes that were already pending are
 * hidden during each transaction, so that only newly pending changes are reported.
 */
export function onPendingUpdate(doc: Doc, report: (update: Uint8Array) => void): void {
  const { store } = doc
  let backlog: Pick<Doc["store"], "pendingStructs" | "pendingDs"> | undefined
  let isRetrying = false
  doc.on("beforeAllTransactions", () => {
    if (isRetrying || (store.pendingStructs === null && store.pendingDs === null)) return
    backlog = { pendingStructs: store.pendingStructs, pendingDs: store.pendingDs }
    store.pendingStructs = store.pendingDs = null
  })
  doc.on("afterAllTransactions", () => {
    if (isRetrying) return
    const pending = [store.pendingStructs?.update, store.pendingDs]
      .filter((update) => update != null)
      .map((update) => convertUpdateFormatV2ToV1(update))
    for (const update of pending) report(update)
    if (backlog === undefined) return
    Object.assign(store, backlog)
    backlog = undefined
    isRetrying = true
    try {
      applyUpdate(doc, mergeUpdates([EMPTY_UPDATE, ...pending]))
    } finally {
      isRetrying = false
    }
  })
}
