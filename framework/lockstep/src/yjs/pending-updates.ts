import { applyUpdate, convertUpdateFormatV2ToV1, type Doc, mergeUpdates } from "yjs"

/** A Yjs update with no items and no deletions. Applying it makes Yjs retry its pending updates. */
const EMPTY_UPDATE = Uint8Array.of(0, 0)

/**
 * Calls `report` for Yjs changes that reach `doc` out of order, before the updates that they depend on. Yjs
 * keeps such changes in a pending queue and emits no `update` event for them.
 *
 * Each change is reported once. To achieve this, the function sets aside the existing pending changes for the
 * duration of each Yjs transaction.
 */
export function onOutOfOrderUpdate(doc: Doc, report: (update: Uint8Array) => void): void {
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
