import { applyUpdate, convertUpdateFormatV2ToV1, type Doc, getState, mergeUpdates } from "yjs"

/** A Yjs update with no items and no deletions. Applying it makes Yjs retry its pending updates. */
const EMPTY_UPDATE = Uint8Array.of(0, 0)

/**
 * Calls `report` for Yjs changes that reach `doc` out of order, before the updates that they depend on. Yjs
 * keeps such changes in a pending queue and emits no `update` event for them.
 *
 * Each change is reported once. To achieve this, the function sets aside the existing pending changes for the
 * duration of each Yjs transaction. Afterwards it applies every pending change whose dependencies have arrived, so the
 * document depends only on the updates that it has received, and not on their order.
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
    if (backlog === undefined && pending.length === 0) return
    Object.assign(store, backlog ?? { pendingStructs: null, pendingDs: null })
    backlog = undefined
    isRetrying = true
    try {
      applyUpdate(doc, mergeUpdates([EMPTY_UPDATE, ...pending]))
    } finally {
      isRetrying = false
    }
    retryAtNextProgress(store)
  })
}

/**
 * Makes Yjs retry its pending changes as soon as a client that they wait for advances. Yjs itself waits for the end of
 * that client's first gap, although another client's change may need only the start of it.
 */
function retryAtNextProgress(store: Doc["store"]): void {
  const missing = store.pendingStructs?.missing
  for (const client of missing?.keys() ?? []) missing?.set(client, getState(store, client))
}
