import type { ReplicaId } from "@lockstep/core"
import type { Message } from "./message.ts"
import type { ReplicaState } from "./replica-state.ts"
import { Form, type Update, versionOf } from "./update.ts"

// Handlers for peer requests that read, write or compare this replica's rows.

/** A `Listed` reply takes no further ranges once it has this many actors. */
const LISTED_MAX = 2048

export function answerRead(state: ReplicaState, to: ReplicaId, { token, versions }: Message<"Read">): void {
  const { ledger, epoch, isReady, isFilled } = state
  const [rows, stale] = [Array<Update>(), Array<string>()]
  for (const [id, version] of versions) {
    const row = ledger.row(id)
    if (row.hasVersionOf(version)) continue
    const [ours, theirs] = [row.version, versionOf(version)]
    if (!theirs.covers(ours)) rows.push([id, version[0] === Form.Deltas ? row.since(theirs) : row.bytes])
    if (!ours.covers(theirs)) stale.push(id)
  }
  state.tell(to, { _tag: "Rows", token, epoch, isReady, isFilled, rows, stale })
}

export function answerWrite(state: ReplicaState, to: ReplicaId, write: Message<"Write">): void {
  const { ledger, sessions, epoch } = state
  const { token, updates, proposal } = write
  if (state.isLost || state.isBacklogged || state.diskError !== undefined) return // the sender retries
  const attempt = proposal && sessions.find(proposal)
  const isOpen = typeof attempt === "object" ? attempt._tag === "Taken" : attempt === "new"
  if (proposal !== undefined && !isOpen) return state.tell(to, { _tag: "Rejected", token })
  const isQuiet = write.asksQuiet && hasNothingBeside(state, updates)
  if (ledger.join(updates) === undefined) return state.tell(to, lacking(state, write))
  if (proposal !== undefined && attempt === "new") {
    const [ids, outcomes] = [updates.map(([id]) => id), Buffer.from(proposal.outcomes)]
    sessions.set(proposal, { _tag: "Taken", ids, outcomes, holders: new Set(), stage: "idle" })
  }
  ledger.whenSynced(() => state.tell(to, { _tag: "Written", token, epoch, isQuiet }))
}

function lacking({ ledger }: ReplicaState, { token, updates }: Message<"Write">): Message {
  if (updates.every(([, update]) => update[0] !== Form.Deltas)) return { _tag: "Lacking", token }
  return { _tag: "Behind", token, versions: updates.map(([id]) => [id, ledger.row(id).head]) }
}

function hasNothingBeside(state: ReplicaState, updates: ReadonlyArray<Update>): boolean {
  const used = state.used()
  const isCovered = ([id, update]: Update): boolean =>
    !used.has(id) && versionOf(update).covers(state.ledger.row(id).version)
  return state.isReady && state.isFilled && updates.every(isCovered)
}

export function answerCompare(
  state: ReplicaState,
  to: ReplicaId,
  { token, digests }: Message<"Compare">,
): void {
  const { ledger, epoch, isReady, isFilled } = state
  const theirs = new Map(digests)
  const ranges = [...ledger.tree.ranges()].flatMap(([range, sum]) => (theirs.get(range) === sum ? [] : range))
  state.tell(to, { _tag: "Compared", token, epoch, isReady, isFilled, ranges })
}

export function answerList(state: ReplicaState, to: ReplicaId, list: Message<"List">): void {
  const { tree } = state.ledger
  const theirs = new Map(list.digests)
  const actors: Array<readonly [string, number]> = []
  let ranges = 0
  for (const range of list.ranges) {
    if (actors.length >= LISTED_MAX) break
    ranges++
    for (const [bucket, sum] of tree.buckets(range))
      if (theirs.get(bucket) !== sum) for (const actor of tree.actors(bucket)) actors.push(actor)
  }
  state.tell(to, { _tag: "Listed", token: list.token, ranges, actors })
}
