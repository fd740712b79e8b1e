import type { Digest, PeerReport, ReplicaId } from "@lockstep/core"

/** Number of recent positions for which a replica remembers its chain digest. */
const CHAIN_HISTORY_LENGTH = 1024

/**
 * Detects a forked log by comparing this replica's hash chain of the log with the hashes that peers report. A
 * single differing report proves nothing, because the peer may lie. If f+1 peers report a different hash, at
 * least one of those peers is correct and has read a different log.
 */
export class ForkDetector {
  readonly #needed: number
  /** Chain digests, indexed by position modulo {@link CHAIN_HISTORY_LENGTH}. */
  readonly #chains: Array<Digest | undefined> = Array.from({ length: CHAIN_HISTORY_LENGTH })
  /**
   * For each peer, the earliest report about a log position that this replica has not reached yet. The report
   * is compared once the replica reaches that position.
   */
  readonly #ahead = new Map<ReplicaId, PeerReport>()
  /**
   * Peers whose hash chain of the log differs from this replica's, each with the log position at which the
   * difference was first seen.
   */
  readonly #differing = new Map<ReplicaId, number>()
  /**
   * For each peer, the log position for which this replica last notified the peer of a hash chain mismatch.
   * Prevents duplicate notifications.
   */
  readonly #contradicted = new Map<ReplicaId, number>()
  #applied = 0

  constructor(needed: number) {
    this.#needed = needed
  }

  /**
   * Records the log's hash chain value after the entry at `seq`. Then compares that value with any peer
   * reports for `seq` that arrived earlier.
   */
  executed(seq: number, chain: Digest): void {
    this.#applied = seq
    this.#chains[seq % CHAIN_HISTORY_LENGTH] = chain
    if (this.#ahead.size === 0) return
    for (const [peer, report] of this.#ahead)
      if (report.seq === seq) {
        this.#ahead.delete(peer)
        this.#compare(report)
      }
  }

  /**
   * Forgets which peers this replica has notified of a hash chain mismatch. Those peers are then notified
   * again, in case the first message was lost. Call this method whenever this replica broadcasts its own
   * report.
   */
  resetContradictions(): void {
    this.#contradicted.clear()
  }

  /**
   * Compares the hash chain in a peer's report with this replica's chain at the same position. Ignores
   * reports that are too old to compare.
   *
   * If the chains differ, returns the local chain to send back, because the peer may be the one with the
   * forked log. Returns it only once per peer and position, until `resetContradictions()` is called.
   */
  handleReport(report: PeerReport): { readonly seq: number; readonly chain: Digest } | undefined {
    const { replica, seq } = report
    if (seq > this.#applied) {
      // Keep the earliest report: if later ones replaced it, a lagging replica might never compare any.
      if (seq < (this.#ahead.get(replica)?.seq ?? Number.POSITIVE_INFINITY)) this.#ahead.set(replica, report)
      return undefined
    }
    if (seq <= this.#applied - CHAIN_HISTORY_LENGTH) return undefined
    const chain = this.#compare(report)
    if (chain === undefined || this.#contradicted.get(replica) === seq) return undefined
    this.#contradicted.set(replica, seq)
    return { seq, chain }
  }

  /** Discards what is known about every peer that is not in `peers`. */
  retain(peers: ReadonlyArray<ReplicaId>): void {
    for (const known of [this.#ahead, this.#differing, this.#contradicted])
      for (const peer of known.keys()) if (!peers.includes(peer)) known.delete(peer)
  }

  /**
   * A message that describes the fork in the log. Undefined until a quorum of peers has reported a hash chain
   * that differs from this replica's.
   */
  get verdict(): string | undefined {
    if (this.#differing.size < this.#needed) return undefined
    const peers = [...this.#differing].map(([peer, seq]) => `${peer} (at ${seq})`)
    return `this replica's log differs from the log executed by ${peers.join(", ")}`
  }

  /**
   * Compares the log hash in a peer's report with this replica's hash at the same position, and records the
   * result. Returns this replica's hash if the two differ.
   */
  #compare(report: PeerReport): Digest | undefined {
    const own = this.#chains[report.seq % CHAIN_HISTORY_LENGTH]
    if (own === undefined || own === report.chain) {
      this.#differing.delete(report.replica)
      return undefined
    }
    if (!this.#differing.has(report.replica)) this.#differing.set(report.replica, report.seq)
    return own
  }
}
