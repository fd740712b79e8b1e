import { type Build, CORE_ENTRIES, type Entry } from "@lockstep/core"
import type { LogConnectedInput } from "../../protocol/log.ts"
import type { CheckpointQuorum } from "./attestation-tally.ts"
import { CheckpointCertificateScanner } from "./checkpoint-certificate-scanner.ts"
import type { PartitionState } from "./partition-state.ts"
import { ReadAhead } from "./read-ahead.ts"

/** A replay that is no larger is executed from memory, and a larger one is read a second time. */
const KEPT_BYTES_MAX = 1024 * 1024
/** The reported end of the log may not exist, so the search ends after this many ticks without an entry. */
const IDLE_TICKS_MAX = 4

/**
 * One pass over the log ahead of a replica, on one connection. Before a replay, it ends with the log. At a record of
 * the watchdog, it goes on until the replica may execute that entry.
 */
export class VerdictSearch {
  readonly ahead: ReadAhead
  readonly #certificates: CheckpointCertificateScanner
  readonly #lastSeq: number
  #kept: Array<Entry> | undefined = []
  #keptBytes = 0
  #idleTicks = 0
  #hasGap = false
  readonly #isOwnBuild: (build: Build) => boolean
  /** Whether another build may have made the attestations. */
  #isMixed: boolean
  #finishedUpTo = 0
  /** The last checkpoint that a voter has stored. Undefined unless the quorum is one. */
  #storedSeq: number | undefined

  constructor(
    { readAheadStart: start, cutover }: Pick<PartitionState, "readAheadStart" | "cutover">,
    quorum: CheckpointQuorum,
    log: Pick<LogConnectedInput, "lastSeq">,
  ) {
    this.#isOwnBuild = (build) => cutover.isOwn(build)
    this.#isMixed = cutover.isMixed
    this.ahead = new ReadAhead(start)
    this.#certificates = new CheckpointCertificateScanner({ from: start.seq, roster: start.roster, quorum })
    this.#lastSeq = log.lastSeq
    if (quorum.votes === 1) this.#storedSeq = 0
  }

  /** Whether the server has left out an entry. The search then reads no further. */
  get hasGap(): boolean {
    return this.#hasGap
  }

  get hasReadAll(): boolean {
    return this.ahead.seq >= this.#lastSeq || this.#idleTicks >= IDLE_TICKS_MAX
  }

  /** A quorum has attested that this replica's build finishes the entries up to this position. */
  get finishedUpTo(): number {
    return this.#finishedUpTo
  }

  /** The checkpoint from which another build may take over, if a single voter certifies it. */
  get takeoverSeq(): number | undefined {
    return this.#isMixed ? this.#storedSeq : undefined
  }

  /** Everything that the connection has delivered, or undefined if that was too much to keep. */
  get delivered(): ReadonlyArray<Entry> | undefined {
    return this.#kept
  }

  /** Whether a quorum has stored a checkpoint that covers the entry at `seq`, so that nobody will skip it. */
  isOvertaken(seq: number): boolean {
    return (this.#certificates.durable?.seq ?? 0) >= seq
  }

  read(entries: ReadonlyArray<Entry>): void {
    this.#idleTicks = 0
    this.#hasGap ||= !this.ahead.read(entries)
    for (const entry of entries) {
      if (!entry.source.startsWith("client.")) this.#scan(entry)
      this.#keptBytes += entry.payload.length
      this.#kept?.push(entry)
    }
    if (this.#keptBytes > KEPT_BYTES_MAX) this.#kept = undefined
  }

  #scan(entry: Entry): void {
    this.#certificates.read([entry])
    const envelope = CORE_ENTRIES.read(entry)
    this.#isMixed ||= envelope?._tag === "BuildAnnouncement" && !this.#isOwnBuild(envelope.build)
    if (envelope?._tag === "Attestation" && envelope.durable && this.#storedSeq !== undefined)
      this.#storedSeq = Math.max(this.#storedSeq, envelope.seq)
    if (!this.#isMixed) this.#finishedUpTo = this.#certificates.stable?.seq ?? 0
  }

  tick(): void {
    this.#idleTicks++
  }
}
