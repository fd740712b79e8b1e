import {
  decodePeerReport,
  type Digest,
  encodePeerReport,
  type PeerReport,
  type ReplicaId,
  unlessMalformed,
} from "@lockstep/core"
import type { HaltReport } from "../../protocol/halt.ts"
import type { ReplicaOptions } from "../../protocol/mode.ts"
import type { SchemaTracker } from "./schema-tracker.ts"
import { ForkDetector } from "./fork.ts"
import type { Voter } from "./voter.ts"

/** Interval, in ticks, at which an unchanged position is reported again, because reports may be lost. */
const REPORT_RESEND_TICKS = 10

/**
 * Exchanges reports with the other replicas to detect a forked log. Each report holds a replica's log
 * position and its hash of the log up to that position.
 */
export class PeerGossip {
  readonly #options: ReplicaOptions
  readonly #voter: Voter
  readonly #build: SchemaTracker
  readonly #votes: number
  readonly #fork: ForkDetector
  /**
   * For each voter, the log position in the first report that it sent after this replica halted.
   * `#progressing` holds the voters that have since reported a higher position.
   */
  readonly #firstSeqAfterHalt = new Map<ReplicaId, number>()
  readonly #progressing = new Set<ReplicaId>()
  /** The position in this replica's last broadcast report. */
  #reportedSeq = -1
  #ticksSinceReport = 0

  /** `votes` is the quorum size (f+1). Any set of that many voters includes at least one correct replica. */
  constructor(options: ReplicaOptions, voter: Voter, build: SchemaTracker, votes: number) {
    this.#options = options
    this.#voter = voter
    this.#build = build
    this.#votes = votes
    this.#fork = new ForkDetector(votes)
  }

  /**
   * A message that describes the fork in the log. Undefined until a quorum of peers has reported a hash chain
   * that differs from this replica's.
   */
  get verdict(): string | undefined {
    return this.#fork.verdict
  }

  executed(seq: number, chain: Digest): void {
    this.#fork.executed(seq, chain)
  }

  /** Handles a roster change: discards the reports of replicas that are not voters now. */
  reconfigured(): void {
    this.#fork.retain(this.#voter.roster.voters)
  }

  /**
   * Returns the report of this replica's log position and log hash, if a broadcast is due on this tick.
   * Operator tools also read these reports, to see which replicas are up and how far each replica has read.
   */
  tick(applied: number, chain: Digest): Uint8Array | undefined {
    if (this.#reportedSeq === applied && ++this.#ticksSinceReport < REPORT_RESEND_TICKS) return undefined
    this.#reportedSeq = applied
    this.#ticksSinceReport = 0
    this.#fork.resetContradictions()
    return this.#report(applied, chain)
  }

  /**
   * Handles a peer's report of its log position and log hash. If this replica has a different hash at that
   * position, returns this replica's own report to send back.
   */
  handleReport(from: string, bytes: Uint8Array): Uint8Array | "malformed" | undefined {
    const report = this.#parseReport(from, bytes)
    if (report === undefined) return "malformed"
    if (!this.#voter.roster.voters.includes(report.replica)) return undefined
    // The peer may have halted. It then needs this replica's position now, to recognise the next one as progress.
    if (report.seq < this.#reportedSeq) this.#ticksSinceReport = REPORT_RESEND_TICKS
    const contradiction = this.#fork.handleReport(report)
    return contradiction && this.#report(contradiction.seq, contradiction.chain)
  }

  /** Returns the report to send when this replica halts, if it may rejoin. Idle peers that are ahead answer with theirs. */
  halted({ reason, applied, chain }: HaltReport): Uint8Array | undefined {
    return this.#votes > 1 && reason !== "log-recreated" ? this.#report(applied, chain) : undefined
  }

  /**
   * Handles a peer's report after this replica has halted at log position `applied`. Returns true if f+1
   * voters are still advancing past that position.
   *
   * A voter counts as advancing only after two reports with increasing positions, because a single report may
   * be a delayed message.
   *
   * Always returns false if the quorum size is one. A true result makes this replica discard its state, and
   * with a quorum of one, two replicas could each make the other do so.
   */
  handleReportAfterHalt(from: string, bytes: Uint8Array, applied: number): boolean {
    const report = this.#parseReport(from, bytes)
    const isVoter = report !== undefined && this.#voter.roster.voters.includes(report.replica)
    if (!isVoter || report.seq <= applied) return false
    const { replica, seq } = report
    const first = this.#firstSeqAfterHalt.get(replica)
    if (first === undefined) this.#firstSeqAfterHalt.set(replica, seq)
    else if (seq > first) this.#progressing.add(replica)
    return this.#votes > 1 && this.#progressing.size >= this.#votes
  }

  #report(seq: number, chain: Digest): Uint8Array | undefined {
    const { group, partition, replica } = this.#options
    const { roster, probation, quorum } = this.#voter
    return encodePeerReport({
      group,
      epoch: roster.epoch,
      partition,
      replica,
      seq,
      chain,
      schema: this.#build.schema,
      onProbation: probation === "open",
      // Each class declares its own quorum, and callers enforce it.
      setting: "state-machine",
      votersMin: quorum,
    })
  }

  /**
   * Decodes a peer's report. Returns undefined unless the report is for this partition and names its actual
   * sender, `from`. The report's membership epoch is not checked, because a replica on a forked log may have
   * missed a membership change.
   */
  #parseReport(from: string, bytes: Uint8Array): PeerReport | undefined {
    const report = unlessMalformed(() => decodePeerReport(bytes))
    const { group, partition, replica } = this.#options
    if (report?.group !== group || report.partition !== partition) return undefined
    return report.replica === from && report.replica !== replica ? report : undefined
  }
}
