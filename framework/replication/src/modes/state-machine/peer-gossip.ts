import {
  decodePeerReport,
  type Digest,
  encodePeerReport,
  Malformed,
  type PeerReport,
  type ReplicaId,
} from "@lockstep/core"
import type { ReplicaOptions } from "../../protocol/mode.ts"
import type { SchemaTracker } from "./schema-tracker.ts"
import { ForkDetector } from "./fork.ts"
import type { Voter } from "./voter.ts"

/** Interval, in ticks, at which an unchanged position is reported again, because reports may be lost. */
const REPORT_RESEND_TICKS = 10

/** Exchanges position and chain reports with the other replicas, to detect a forked log. */
export class PeerGossip {
  readonly #options: ReplicaOptions
  readonly #voter: Voter
  readonly #build: SchemaTracker
  readonly #votes: number
  readonly #fork: ForkDetector
  /**
   * Each voter's position in its first report after this replica halted. `#progressing` holds those that have
   * advanced since.
   */
  readonly #firstSeqAfterHalt = new Map<ReplicaId, number>()
  readonly #progressing = new Set<ReplicaId>()
  /** The position in this replica's last broadcast report. */
  #reportedSeq = -1
  #ticksSinceReport = 0

  /**
   * `votes` is the quorum size: the number of agreeing voters that must include at least one correct replica.
   */
  constructor(options: ReplicaOptions, voter: Voter, build: SchemaTracker, votes: number) {
    this.#options = options
    this.#voter = voter
    this.#build = build
    this.#votes = votes
    this.#fork = new ForkDetector(votes)
  }

  /** Describes the fork once enough peers report a different chain; undefined otherwise. */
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
   * Returns the report to broadcast now, if any. Operators' tools also use these reports to see which
   * replicas are up, and their positions.
   */
  tick(applied: number, chain: Digest): Uint8Array | undefined {
    if (this.#reportedSeq === applied && ++this.#ticksSinceReport < REPORT_RESEND_TICKS) return undefined
    this.#reportedSeq = applied
    this.#ticksSinceReport = 0
    this.#fork.resetContradictions()
    return this.#report(applied, chain)
  }

  /** Handles a peer's report. Returns a report to send back if this replica's chain differs. */
  handleReport(from: string, bytes: Uint8Array): Uint8Array | "malformed" | undefined {
    const report = this.#parseReport(from, bytes)
    if (report === undefined) return "malformed"
    if (!this.#voter.roster.voters.includes(report.replica)) return undefined
    const contradiction = this.#fork.handleReport(report)
    return contradiction && this.#report(contradiction.seq, contradiction.chain)
  }

  /**
   * Handles a peer's report after this replica has halted at log position `applied`. Returns true if f+1
   * voters are still advancing past that position.
   *
   * A voter counts as advancing only after two reports with increasing positions, because a single report may
   * be a delayed message. Always returns false if the quorum is one, because two replicas could then each
   * discard their state in favour of the other's.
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
   * Returns the report if a peer sent it under its own name, for this partition. Any epoch is accepted,
   * because a forked log may hide a later epoch from this replica.
   */
  #parseReport(from: string, bytes: Uint8Array): PeerReport | undefined {
    try {
      const report = decodePeerReport(bytes)
      const { group, partition, replica } = this.#options
      const isOurs = report.group === group && report.partition === partition
      const isPeer = report.replica === from && report.replica !== replica
      return isOurs && isPeer ? report : undefined
    } catch (cause) {
      if (cause instanceof Malformed) return undefined
      throw cause
    }
  }
}
