import type { ReplicaId } from "@lockstep/core"
import { type KeyScanStart, type ListedKeys, scanBuckets } from "../../replica/listed-keys.ts"
import { actorRowId, actorRowIdPrefix } from "../../storage/row.ts"
import type { LeaderlessPeerMessage } from "./message.ts"
import type { HashRangePlacement } from "./placement.ts"
import { BUCKETS_PER_RANGE, hashBucketOfActor } from "./placement-ring.ts"
import type { QuorumReader } from "./read-rounds.ts"
import type { LeaderlessReplicaState } from "./replica-state.ts"
import { decodeVersionOfUpdate } from "./update.ts"

/** Initial retry backoff for replicas that have not replied. Doubles until the scan fails at `TIMEOUT_MS`. */
const RETRY_MS = 200
const TIMEOUT_MS = 3000

type ScanReply = LeaderlessPeerMessage<"Scanned">
type ScannedActor = ScanReply["actors"][number]

/** A scan for one page of keys. `needed` replicas must reply for each hash range of the page. */
interface KeyScan extends KeyScanStart {
  readonly needed: number
  readonly into: ListedKeys
  readonly onDone: () => void
  readonly onFailed: (missing: ReadonlyArray<ReplicaId>) => void
}

interface Round {
  readonly scan: KeyScan
  readonly token: number
  readonly placement: HashRangePlacement
  readonly sinceMs: number
  readonly answered: Map<ReplicaId, ScanReply>
  retryAfterMs: number
}

/**
 * Lists keys with the guarantee of a quorum read. Every replica reports the versions of its actors in the page's
 * buckets, including the deleted ones. The newest version decides whether an actor is listed. If versions are
 * concurrent, a quorum read merges the rows.
 */
export class KeyScanner {
  readonly #state: LeaderlessReplicaState
  readonly #reads: QuorumReader
  readonly #rounds = new Map<number, Round>()

  constructor(state: LeaderlessReplicaState, reads: QuorumReader) {
    this.#state = state
    this.#reads = reads
  }

  begin(scan: KeyScan): void {
    const { placement, nowMs: sinceMs, replica } = this.#state
    const token = this.#state.nextToken()
    const round: Round = { scan, token, placement, sinceMs, answered: new Map(), retryAfterMs: RETRY_MS }
    this.#rounds.set(token, round)
    this.answered(replica, scanReplyOf(this.#state, { ...scan, token }))
    if (this.#rounds.has(token)) this.#send(round)
  }

  answered(from: ReplicaId, reply: ScanReply): void {
    const round = this.#rounds.get(reply.token)
    if (round === undefined || !reply.isReady || reply.epoch !== round.placement.roster.epoch) return
    round.answered.set(from, reply)
    const until = Math.min(...Array.from(round.answered.values(), (answer) => answer.until))
    if (!this.#hasQuorums(round, until)) return
    this.#rounds.delete(round.token)
    this.#decide(round, until)
  }

  tick(): void {
    const { nowMs, placement } = this.#state
    for (const round of this.#rounds.values()) {
      const ms = nowMs - round.sinceMs
      if (round.placement !== placement || ms >= TIMEOUT_MS) {
        this.#rounds.delete(round.token)
        round.scan.onFailed(unansweredOf(round))
      } else if (ms >= round.retryAfterMs) {
        round.retryAfterMs = 2 * ms
        this.#send(round)
      }
    }
  }

  #send(round: Round): void {
    const { type, from } = round.scan
    for (const peer of unansweredOf(round))
      if (peer !== this.#state.replica)
        this.#state.sendToPeer(peer, { _tag: "Scan", token: round.token, type, from })
  }

  #hasQuorums({ scan, placement, answered }: Round, until: number): boolean {
    for (let range = Math.floor(scan.from / BUCKETS_PER_RANGE); range * BUCKETS_PER_RANGE < until; range++) {
      const members = this.#state.membersOf(placement.ring.route(range))
      if (members.filter((member) => answered.has(member)).length < scan.needed) return false
      if (!placement.completesTransfer(range, answered, this.#state)) return false
    }
    return true
  }

  #decide({ scan, answered }: Round, until: number): void {
    const copies = Map.groupBy(
      [...answered.values()].flatMap(({ actors }) => actors),
      ({ key }) => key,
    )
    const [listed, undecided] = [Array<string>(), Array<string>()]
    for (const [key, all] of copies) {
      const id = actorRowId(scan.type, key)
      if (hashBucketOfActor(id) >= until) continue
      const newest = newestOf(all)
      if (newest === undefined) undecided.push(id)
      else if (newest.hasContent) listed.push(id)
    }
    this.#readMerged(scan, undecided, (merged) => {
      const buckets = Map.groupBy([...listed, ...merged], hashBucketOfActor)
      const { length } = actorRowIdPrefix(scan.type)
      for (let bucket = scan.from; bucket < until; bucket++)
        scan.into.set(scan.type, bucket, buckets.get(bucket)?.map((id) => id.slice(length)) ?? [])
      scan.onDone()
    })
  }

  /** Reads the actors from a quorum, and passes on the ids of those that have content. */
  #readMerged(scan: KeyScan, all: ReadonlyArray<string>, then: (ids: ReadonlyArray<string>) => void): void {
    if (all.length === 0) return then([])
    const { placement, inUse, store } = this.#state
    const groups = Map.groupBy(all, (id) => placement.ring.routeOf(id).name)
    let open = groups.size
    inUse.add(all) // keeps the rows of other owners in the store
    const onQuorum = (): void => {
      if (--open === 0 && inUse.delete(all)) then(all.filter((id) => store.row(id).state.hasContent))
    }
    const onFailed = (missing: ReadonlyArray<ReplicaId>): void => {
      if (inUse.delete(all)) scan.onFailed(missing)
    }
    for (const ids of groups.values()) {
      const route = placement.ring.routeOf(ids[0] ?? "")
      this.#reads.begin({ route, ids, needed: scan.needed, traces: [], onQuorum, onFailed })
    }
  }
}

/** Returns this replica's reply to a `Scan`. */
export function scanReplyOf(
  { store, epoch, isReady, isFilled }: LeaderlessReplicaState,
  { token, type, from }: Omit<LeaderlessPeerMessage<"Scan">, "_tag">,
): ScanReply {
  const prefix = actorRowIdPrefix(type)
  const actors: Array<ScannedActor> = []
  const until = scanBuckets(from, (bucket) => {
    const ids = [...store.tree.actors(bucket).keys()].filter((id) => id.startsWith(prefix))
    for (const [id, row] of store.rows(ids))
      actors.push({ key: id.slice(prefix.length), version: row.head, hasContent: row.state.hasContent })
    return ids
  })
  return { _tag: "Scanned", token, epoch, isReady, isFilled, until, actors }
}

function unansweredOf({ placement: { roster }, answered }: Round): ReadonlyArray<ReplicaId> {
  return [...new Set([...roster.voters, ...(roster.previous ?? [])])].filter((peer) => !answered.has(peer))
}

/** Returns the copy whose version covers all others, if there is one. */
function newestOf(copies: ReadonlyArray<ScannedActor>): ScannedActor | undefined {
  const versions = copies.map(({ version }) => decodeVersionOfUpdate(version))
  return copies[versions.findIndex((version) => versions.every((other) => version.covers(other)))]
}
