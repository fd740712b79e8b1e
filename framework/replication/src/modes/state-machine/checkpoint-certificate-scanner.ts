import {
  type Attestation,
  decodeEnvelope,
  type Entry,
  Malformed,
  rosterRejectionReason,
  type ReplicaId,
  type Roster,
} from "@lockstep/core"
import { type CheckpointQuorum, AttestationTally, type StableCheckpoint } from "./attestation-tally.ts"

/** Interval, in ticks, at which the roster is reread while attestations from an unknown epoch are seen. */
const ROSTER_REFRESH_TICKS = 8

/**
 * Finds certified checkpoints by scanning the log without executing it. A checkpoint is certified by f+1
 * equal attestations.
 */
export class CheckpointCertificateScanner {
  /** The position to scan from: the start of the part of the log that still exists. */
  from: number
  readonly #quorum: CheckpointQuorum
  readonly #stability: AttestationTally
  #roster: Roster
  /** The next roster, and the position at which it takes effect. */
  #next: { readonly roster: Roster; readonly since: number } | undefined
  /** Whether the known roster is outdated, because the log contains an attestation from a later epoch. */
  #isOutdated = false
  #outdatedTicks = 0

  /** `roster` is the latest known roster. Only its voters' attestations count. */
  constructor(options: {
    readonly from: number
    readonly roster: Roster
    readonly quorum: CheckpointQuorum
  }) {
    this.from = options.from
    this.#quorum = options.quorum
    this.#roster = options.roster
    this.#stability = new AttestationTally(options.quorum, options.roster.voters)
  }

  /** The latest checkpoint that enough replicas have persisted. */
  get durable(): StableCheckpoint | undefined {
    return this.#stability.durable
  }

  /**
   * The checkpoints that may be fetched, in order of preference. First is the latest one that enough replicas
   * have persisted. Second is the latest one that a quorum agrees on, as a fallback in case a roster change
   * left too few shards of the first.
   */
  get all(): ReadonlyArray<StableCheckpoint> {
    const { durable, stable } = this.#stability
    const known = durable?.seq === stable?.seq ? [durable] : [durable, stable]
    // The log must continue right after the checkpoint. It may still hold attestations of older ones.
    return known.flatMap((certificate) =>
      certificate === undefined || certificate.seq + 1 < this.from ? [] : [certificate],
    )
  }

  /** Replicas that may have checkpoints: voters and standbys. */
  get holders(): ReadonlyArray<ReplicaId> {
    return [...this.#roster.voters, ...this.#roster.standbys]
  }

  /**
   * Restarts the scan at position `from` after the replica has connected to the log. `roster` comes from the
   * stream's metadata, because its log entry may have been truncated. `since` is the position of that entry.
   *
   * If this reader knows the preceding roster, it keeps using that one for entries before `since`. The old
   * voters may have attested a checkpoint that the new voters do not have yet.
   */
  attached(from: number, roster: Roster, since: number | undefined): void {
    this.from = from
    this.#next = undefined
    if (roster.epoch <= this.#roster.epoch) return
    const isNext = roster.epoch === this.#roster.epoch + 1
    if (isNext && since !== undefined) this.#next = { roster, since }
    else this.#adopt(roster)
  }

  /**
   * Call once per tick. Returns whether to reread the roster, because the log has attestations from an epoch
   * whose roster entry was truncated.
   */
  needsRoster(): boolean {
    return this.#isOutdated && ++this.#outdatedTicks % ROSTER_REFRESH_TICKS === 0
  }

  /** Scans entries for attestations and roster changes. Executes nothing. */
  read(entries: ReadonlyArray<Entry>): void {
    for (const entry of entries) {
      if (this.#next !== undefined && entry.seq >= this.#next.since) this.#adopt(this.#next.roster)
      try {
        const envelope = decodeEnvelope(entry.payload)
        if (envelope._tag === "Reconfiguration") this.#follow(envelope.roster, entry.source)
        else if (envelope._tag === "Attestation" && entry.source === `replica.${envelope.replica}`)
          this.#handleAttestation(envelope)
      } catch (cause) {
        if (!(cause instanceof Malformed)) throw cause
      }
    }
  }

  #handleAttestation(attestation: Attestation): void {
    if (attestation.epoch > this.#roster.epoch) this.#isOutdated = true
    else if (attestation.epoch === this.#roster.epoch) this.#stability.add(attestation)
  }

  #follow(next: Roster, source: string): void {
    const stated = { source, current: this.#roster, quorum: this.#quorum.votes }
    if (rosterRejectionReason(next, stated) === undefined) this.#adopt(next)
  }

  #adopt(roster: Roster): void {
    this.#roster = roster
    this.#next = undefined
    this.#isOutdated = false
    this.#stability.adopt(roster.voters)
  }
}
