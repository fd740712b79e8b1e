import type { Digest, PeerReport, ReplicaId } from "@lockstep/core"

/** Number of recent positions for which a replica remembers its chain digest. */
const CHAIN_HISTORY_LENGTH = 1024

/**
 * Detects a forked log by comparing this replica's hash chain with its peers' reports. One peer may lie. If
 * f+1 report a different chain, at least one of them is correct and has read a different log.
 */
export class ForkDetector {
  readonly #needed: number
  /** Chain digests, indexed by position modulo {@link CHAIN_HISTORY_LENGTH}. */
  readonly #chains: Array<Digest | undefined> = Array.from({ length: CHAIN_HISTORY_LENGTH })
  /** One report per peer about a position that this replica has not reached yet. */
  readonly #ahead = new Map<ReplicaId, PeerReport>()
  /** Peers whose chain differs, with the first position at which that was seen. */
  readonly #differing = new Map<ReplicaId, number>()
  /**
   * For each peer, the log position at which this replica last told it that their hash chains differ.
   * Prevents duplicate replies.
   */
  readonly #contradicted = new Map<ReplicaId, number>()
  #applied = 0

  constructor(needed: number) {
    this.#needed = needed
  }

  /** Records the chain after an entry, and checks the reports that were waiting for that position. */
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
   * Forgets which peers have been told that their hash chain differs, so that they are told again in case the
   * message was lost. Call it whenever this replica broadcasts its own report.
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

  /** Describes the fork once enough peers report a different chain; undefined otherwise. */
  get verdict(): string | undefined {
    if (this.#differing.size < this.#needed) return undefined
    const peers = [...this.#differing].map(([peer, seq]) => `${peer} (at ${seq})`)
    return `this replica's log differs from the log executed by ${peers.join(", ")}`
  }

  /** Returns the local chain if it differs from the reported one. */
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
