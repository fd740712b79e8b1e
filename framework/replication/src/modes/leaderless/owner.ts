import type { ReplicaId } from "@lockstep/core"
import type { LeaderlessPeerMessage } from "./message.ts"
import type { LeaderlessReplicaState } from "./replica-state.ts"
import { RowUpdateKind, type RowUpdate, decodeVersionOfUpdate } from "./update.ts"

// Handlers for peer requests that read, write or compare this replica's rows.

/**
 * Soft limit on the number of actors in one `Listed` reply of anti-entropy repair. Once the reply holds this
 * many actors, the replica adds no further hash ranges to it.
 */
const LISTED_ACTORS_MAX = 2048

export function handlePeerReadRequest(
  state: LeaderlessReplicaState,
  to: ReplicaId,
  { token, versions }: LeaderlessPeerMessage<"Read">,
): void {
  const { store, epoch, isReady, isFilled } = state
  const [rows, stale] = [Array<RowUpdate>(), Array<string>()]
  for (const [id, version] of versions) {
    const row = store.row(id)
    if (row.hasVersionOf(version)) continue
    const [ours, theirs] = [row.version, decodeVersionOfUpdate(version)]
    if (!theirs.covers(ours))
      rows.push([id, version[0] === RowUpdateKind.Deltas ? row.updateSince(theirs) : row.bytes])
    if (!ours.covers(theirs)) stale.push(id)
  }
  state.sendToPeer(to, { _tag: "Rows", token, epoch, isReady, isFilled, rows, stale })
}

export function handlePeerWriteRequest(
  state: LeaderlessReplicaState,
  to: ReplicaId,
  write: LeaderlessPeerMessage<"Write">,
): void {
  const { store, sessions, epoch } = state
  const { token, updates, proposal } = write
  const cannotStore = state.isLost || state.diskError !== undefined
  // The coordinator keeps the actors locked until its witnesses have answered.
  if (cannotStore && proposal !== undefined && sessions.find(proposal) === "new")
    sessions.set(proposal, { _tag: "Fenced" })
  const attempt = proposal && sessions.find(proposal)
  const isOpen = typeof attempt === "object" ? attempt._tag === "Taken" : attempt === "new"
  if (proposal !== undefined && !isOpen) return state.sendToPeer(to, { _tag: "Rejected", token })
  if (cannotStore || state.isBacklogged) return // the sender retries
  const isQuiet = write.asksQuiet && hasNoConcurrentWrites(state, updates)
  if (store.join(updates) === undefined) return state.sendToPeer(to, missingBaseReply(state, write))
  if (proposal !== undefined && attempt === "new") {
    const [ids, outcomes] = [updates.map(([id]) => id), Buffer.from(proposal.outcomes)]
    sessions.set(proposal, { _tag: "Taken", ids, outcomes, holders: new Set(), stage: "idle" })
  }
  store.whenSynced(() => state.sendToPeer(to, { _tag: "Written", token, epoch, isQuiet }))
}

function missingBaseReply(
  { store }: LeaderlessReplicaState,
  { token, updates }: LeaderlessPeerMessage<"Write">,
): LeaderlessPeerMessage {
  if (updates.every(([, update]) => update[0] !== RowUpdateKind.Deltas)) return { _tag: "Lacking", token }
  return { _tag: "Behind", token, versions: updates.map(([id]) => [id, store.row(id).head]) }
}

function hasNoConcurrentWrites(state: LeaderlessReplicaState, updates: ReadonlyArray<RowUpdate>): boolean {
  const used = state.actorsInUse()
  const isCovered = ([id, update]: RowUpdate): boolean =>
    !used.has(id) && decodeVersionOfUpdate(update).covers(state.store.row(id).version)
  return state.isReady && state.isFilled && updates.every(isCovered)
}

export function handleCompareDigestsRequest(
  state: LeaderlessReplicaState,
  to: ReplicaId,
  { token, digests }: LeaderlessPeerMessage<"Compare">,
): void {
  const { store, epoch, isFilled } = state
  const isReady = state.isReady && !state.isDiskUncompared
  const theirs = new Map(digests)
  const ranges = [...store.tree.ranges()].flatMap(([range, sum]) => (theirs.get(range) === sum ? [] : range))
  state.sendToPeer(to, { _tag: "Compared", token, epoch, isReady, isFilled, ranges })
}

export function handleListActorsRequest(
  state: LeaderlessReplicaState,
  to: ReplicaId,
  list: LeaderlessPeerMessage<"List">,
): void {
  const { tree } = state.store
  const theirs = new Map(list.digests)
  const actors: Array<readonly [string, number]> = []
  let ranges = 0
  for (const range of list.ranges) {
    if (actors.length >= LISTED_ACTORS_MAX) break
    ranges++
    for (const [bucket, sum] of tree.buckets(range))
      if (theirs.get(bucket) !== sum) for (const actor of tree.actors(bucket)) actors.push(actor)
  }
  state.sendToPeer(to, { _tag: "Listed", token: list.token, ranges, actors })
}
