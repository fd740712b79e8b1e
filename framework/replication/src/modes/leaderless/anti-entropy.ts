import type { ReplicaId } from "@lockstep/core"
import type { LeaderlessPeerMessage } from "./message.ts"
import type { LeaderlessReplicaState } from "./replica-state.ts"

/** Pause between two background anti-entropy passes. */
const PASS_INTERVAL_MS = 2000
/** Initial retry backoff, which doubles with each try. A request is sent at most `TRIES_MAX` times. */
const RETRY_MS = 200
const TRIES_MAX = 4
/**
 * Maximum number of times a `Read` request is sent while this replica recovers from losing its disk. Higher
 * than the normal limit, because recovery needs the rows, and large rows from a distant peer take long to
 * arrive.
 */
const RECOVERY_TRIES_MAX = 32
/**
 * Maximum number of hash ranges in one `List` request. (`Read` requests have no fixed size: the number of
 * rows is adjusted to keep each reply near `BYTES_MAX`.)
 */
const RANGES_MAX = 32
const BYTES_MAX = 512 * 1024

/** The readiness flags that a peer reported at the start of an anti-entropy pass. */
export type PeerReadiness = Pick<LeaderlessPeerMessage<"Compared">, "isReady" | "isFilled">

/**
 * State of one anti-entropy pass with one peer. The pass descends the hash tree: it compares the digests of
 * ranges, then of the buckets in each differing range, then of the actors in each differing bucket.
 */
interface Pass {
  readonly peer: ReplicaId
  /**
   * The hash ranges that this replica still has to request with `List`, because their digests differ from the
   * peer's digests. Undefined until the peer replies to `Compare`.
   */
  ranges: Array<number> | undefined
  ids: Array<string>
  /** Number of actors to request per `Read`. */
  pageSize: number
  readiness: PeerReadiness
  open:
    | {
        readonly request: LeaderlessPeerMessage<"Compare" | "List" | "Read">
        tries: number
        retryAtMs: number
      }
    | undefined
}

/**
 * Repairs this replica's data. The replica compares Merkle trees with one peer at a time, and fetches the
 * rows that differ. Normally the replica sends one request per timer tick. While the replica is starting or
 * copying newly assigned hash ranges, it sends the next request as soon as a reply arrives.
 */
export class AntiEntropy {
  readonly #state: LeaderlessReplicaState
  readonly #onPassComplete: () => void
  readonly #compared = new Map<ReplicaId, PeerReadiness & { readonly atMs: number }>()
  /** The peers that must get a pass without delay. */
  #demanded = new Set<ReplicaId>()
  #pass: Pass | undefined
  #passes = 0
  #nextAtMs = 0

  constructor(state: LeaderlessReplicaState, onPassComplete: () => void) {
    this.#state = state
    this.#onPassComplete = onPassComplete
  }

  /**
   * The peers with which this replica has completed an anti-entropy pass since the last membership change.
   * After a completed pass, this replica has all the data that the peer held at the start of the pass. This
   * guarantee covers only the hash ranges that this replica owns.
   */
  get compared(): ReadonlyMap<ReplicaId, PeerReadiness> {
    return this.#compared
  }

  /** The voters that have not had the pass that {@link demandPasses} asked for. */
  get demanded(): ReadonlyArray<ReplicaId> {
    return this.#state.placement.roster.voters.filter((voter) => this.#demanded.has(voter))
  }

  /** Runs a new pass with every other voter, as fast as they reply. */
  demandPasses(): void {
    const { placement, replica } = this.#state
    this.#demanded = new Set(placement.roster.voters.filter((voter) => voter !== replica))
    this.#pass = undefined
  }

  /** Discards the current pass and the record of completed passes. */
  restart(): void {
    this.#compared.clear()
    this.#pass = undefined
  }

  handleReply(reply: LeaderlessPeerMessage<"Compared" | "Listed" | "Rows">): void {
    const [state, pass] = [this.#state, this.#pass]
    if (pass?.open?.request.token !== reply.token) return
    const { store, counts } = state
    if (reply._tag === "Compared") {
      if (reply.epoch !== state.epoch) return
      pass.readiness = { isReady: reply.isReady, isFilled: reply.isFilled }
      pass.ranges = reply.ranges.filter((range) => this.#wants(range))
    } else if (reply._tag === "Listed") {
      pass.ranges?.splice(0, reply.ranges)
      pass.ids = reply.actors.flatMap(([id, sum]) => (store.tree.digestOf(id) === sum ? [] : id))
    } else {
      const changed = store.join(reply.rows)
      if (changed === undefined) return this.#end()
      counts.repaired["anti-entropy"] += changed
      const size = reply.rows.reduce((sum, [, row]) => sum + row.length, 0)
      pass.pageSize =
        size > BYTES_MAX ? Math.ceil(pass.pageSize / 2) : Math.min(2 * pass.pageSize, state.limits.rowsMax)
    }
    pass.open = undefined
    if (this.#isUrgent) this.advance()
  }

  /** Sends the next request or retry, if one is due. */
  advance(): void {
    const { nowMs, peers, diskError, isLost } = this.#state
    if (diskError !== undefined) return
    const pass = (this.#pass ??= this.#begin())
    if (pass === undefined) return
    const request = pass.open?.request ?? this.#nextRequest(pass)
    if (request === undefined) {
      this.#compared.set(pass.peer, { ...pass.readiness, atMs: nowMs })
      this.#demanded.delete(pass.peer)
      this.#onPassComplete()
      return this.#end()
    }
    const open = (pass.open ??= { request, tries: 0, retryAtMs: nowMs })
    if (nowMs < open.retryAtMs) return
    if (
      open.tries >= (isLost && request._tag === "Read" ? RECOVERY_TRIES_MAX : TRIES_MAX) ||
      !peers.isPresent(pass.peer)
    )
      return this.#end()
    open.retryAtMs = nowMs + RETRY_MS * 2 ** Math.min(open.tries++, TRIES_MAX)
    this.#state.sendToPeer(pass.peer, request)
  }

  /**
   * Returns whether this replica should fetch a hash range from its peers. The replica always fetches the
   * ranges that it owns.
   *
   * While starting, the replica also fetches a range that it owned before the last membership change, unless
   * all new owners have already copied the range. The new owners may still read that range from this replica,
   * and this replica's disk may have lost the data.
   */
  #wants(range: number): boolean {
    const { placement, replica, isReady, isPeerFilled } = this.#state
    if (this.#state.owns(range)) return true
    return (
      !isReady &&
      placement.formerOwners(range).includes(replica) &&
      !placement.ring.route(range).owners.every(isPeerFilled)
    )
  }

  /**
   * Returns whether this replica still has to run an anti-entropy pass with `peer` before it can serve its
   * ranges. A pass that ran while the peer was still starting does not count, and is repeated once the peer
   * reports that it is ready.
   */
  #needsPass(peer: ReplicaId): boolean {
    const { peers, nowMs } = this.#state
    const last = this.#compared.get(peer)
    return (
      last === undefined ||
      this.#demanded.has(peer) ||
      (!last.isReady && nowMs >= last.atMs + RETRY_MS && peers.heartbeatOf(peer)?.isReady === true)
    )
  }

  get #isUrgent(): boolean {
    const { isReady, isFilled, peers } = this.#state
    return !isReady || !isFilled || (this.#demanded.size > 0 && this.demanded.some(peers.isPresent))
  }

  #begin(): Pass | undefined {
    const { peers, epoch, nowMs } = this.#state
    const isDue = nowMs >= this.#nextAtMs
    if ((!isDue && !this.#isUrgent) || this.#state.isDiscovering) return undefined
    const all = peers.present.filter((peer) => peers.heartbeatOf(peer)?.roster.epoch === epoch)
    const wanted = isDue ? all : all.filter((peer) => this.#needsPass(peer))
    const peer = wanted[this.#passes % wanted.length]
    const readiness = { isReady: false, isFilled: false }
    return peer && { peer, ranges: undefined, ids: [], pageSize: 8, readiness, open: undefined }
  }

  #nextRequest(pass: Pass): LeaderlessPeerMessage<"Compare" | "List" | "Read"> | undefined {
    const { store } = this.#state
    const token = this.#state.nextToken()
    if (pass.ranges === undefined) return { _tag: "Compare", token, digests: [...store.tree.ranges()] }
    if (pass.ids.length > 0) {
      const rows = store.rows(pass.ids.splice(0, pass.pageSize))
      return { _tag: "Read", token, versions: rows.map(([id, row]) => [id, row.head]) }
    }
    const ranges = pass.ranges.slice(0, RANGES_MAX)
    if (ranges.length === 0) return undefined
    return { _tag: "List", token, ranges, digests: ranges.flatMap((range) => store.tree.buckets(range)) }
  }

  #end(): void {
    this.#pass = undefined
    this.#passes++
    this.#nextAtMs = this.#state.nowMs + PASS_INTERVAL_MS
    if (this.#isUrgent) this.advance()
  }
}
