import { type Entry, invariant, type ReplicaId, unlessMalformed } from "@lockstep/core"
import { ENTRY_OVERHEAD_BYTES, type TransferReply } from "../protocol/checkpoint.ts"
import type { LogConnectedInput, LogCursorPosition } from "../protocol/log.ts"
import type {
  ClockReading,
  ReplicaInput,
  ReplicaOptions,
  ReplicaOutput,
  ReplicaProtocol,
} from "../protocol/mode.ts"
import type { ReplicaStatus } from "../protocol/status.ts"
import { LogCursor } from "./log-cursor.ts"

/** A replica is far behind if it lacks more than this many intervals between checkpoints, or more bytes than this. */
const FAR_INTERVALS = 4
const FAR_BYTES = 4 * 1024 * 1024
/** The shortcut is abandoned after this long without progress. That is before a transfer reports a stall. */
const PATIENCE_MS = 8000
/** The same for a replay of at most `FAR_BYTES`, which takes less time than a longer wait. */
const SHORT_PATIENCE_MS = 3000

/** What a shortcut needs to know about a mode. */
interface ShortcutRules {
  readonly tickMs: number
  /** Returns the log position of a checkpoint. Throws Malformed. */
  positionOf(header: Uint8Array): LogCursorPosition
  /** Whether this replica's build can start from a checkpoint. Throws Malformed. Default: it can. */
  mayStartFrom?(header: Uint8Array): boolean
}

type Phase =
  | { readonly _tag: "Starting" }
  /** The shell searches the log. The replica meanwhile reads only new entries, and ignores them. */
  | { readonly _tag: "Locating"; readonly log: LogConnectedInput }
  /** The replica compares the log with what it had executed before its restart, so that it reports any lost entry. */
  | { readonly _tag: "Comparing"; readonly seq: number; readonly cursor: LogCursor; readonly until: number }
  /** The log seems to begin at `seq`. */
  | { readonly _tag: "Fetching"; readonly seq: number }
  | { readonly _tag: "Ended" }

/**
 * Lets a replica that starts far behind fetch a checkpoint, instead of replaying the log. The replica is told that the
 * log begins at the latest checkpoint that the log itself certifies, and then acts as after a truncation. If no peer
 * serves a checkpoint, the replica is shown the whole log after all.
 */
export class LogShortcut implements ReplicaProtocol {
  readonly #replica: ReplicaProtocol
  readonly #options: ReplicaOptions
  readonly #rules: ShortcutRules
  /** The header of the checkpoint on this replica's disk. */
  readonly #header: Uint8Array | undefined
  #phase: Phase = { _tag: "Starting" }
  #lastSeq = 0
  #readSeq = 0
  #members: ReadonlyArray<ReplicaId> = []
  /** The time since the last progress, and the replicas that have offered nothing usable in that time. */
  #idleMs = 0
  #patienceMs = PATIENCE_MS
  readonly #lacking = new Set<ReplicaId>()

  constructor(
    replica: ReplicaProtocol,
    options: ReplicaOptions & { readonly shardOf?: Uint8Array },
    rules: ShortcutRules,
  ) {
    this.#replica = replica
    this.#options = options
    this.#rules = rules
    this.#header = options.restore?.header ?? options.shardOf
  }

  get status(): ReplicaStatus {
    const [{ status }, phase] = [this.#replica, this.#phase]
    switch (phase._tag) {
      case "Locating":
        return { ...status, from: phase.log.lastSeq + 1 }
      case "Comparing":
        return { ...status, from: Math.max(1, phase.cursor.seq) }
      case "Fetching":
        return { ...status, from: Math.max(status.from, phase.seq) }
      case "Starting":
      case "Ended":
        return status
    }
  }

  step(input: ReplicaInput, now?: ClockReading): ReadonlyArray<ReplicaOutput> {
    const phase = this.#phase
    if (phase._tag === "Ended") return this.#replica.step(input, now)
    if (input._tag === "Attached" && input.logId !== this.#options.logId) return this.#passOn(input, now)
    if (phase._tag === "Starting")
      return input._tag === "Attached" ? this.#start(input, now) : this.#replica.step(input, now)
    if (input._tag === "Tick" && phase._tag !== "Locating" && this.#isHopeless()) return this.#end()
    if (phase._tag === "Fetching") return this.#fetch(phase.seq, input, now)
    if (phase._tag === "Locating" && input._tag === "Located") return this.#located(phase.log, input.seq)
    if (phase._tag === "Comparing" && input._tag === "Entries") return this.#compare(phase, input.entries)
    if (phase._tag === "Comparing" && input._tag === "Attached") phase.cursor.attached(input, 0)
    return input._tag === "Attached" || input._tag === "Entries" ? [] : this.#replica.step(input, now)
  }

  #start(log: LogConnectedInput, now: ClockReading | undefined): ReadonlyArray<ReplicaOutput> {
    if (!this.#isFar(log, log.lastSeq)) return this.#passOn(log, now)
    const { applied, roster } = this.#replica.status
    const { voters, standbys } = log.roster ?? roster
    this.#members = [...voters, ...standbys].filter((member) => member !== this.#options.replica)
    this.#lastSeq = log.lastSeq
    if (this.#members.length === 0) return this.#passOn(log, now)
    this.#phase = { _tag: "Locating", log }
    return [{ _tag: "Locate", from: applied + 1 }]
  }

  #isFar(log: LogConnectedInput, seq: number): boolean {
    const { replayBytesMin = Infinity, checkpointEveryBatches } = this.#options
    const { entries, size } = this.#replayUpTo(log, seq)
    if (checkpointEveryBatches === undefined || entries <= 0) return false
    return size > replayBytesMin && (size > FAR_BYTES || entries > FAR_INTERVALS * checkpointEveryBatches)
  }

  #replayUpTo(
    { firstSeq, lastSeq, bytes }: LogConnectedInput,
    seq: number,
  ): Record<"entries" | "size", number> {
    const entries = seq - Math.max(this.#replica.status.applied, firstSeq - 1)
    const entryBytes = bytes === undefined ? ENTRY_OVERHEAD_BYTES : bytes / (lastSeq - firstSeq + 1)
    return { entries, size: entries * entryBytes }
  }

  #located(log: LogConnectedInput, seq: number): ReadonlyArray<ReplicaOutput> {
    if (!this.#isFar(log, seq)) return this.#end()
    if (this.#replayUpTo(log, seq).size <= FAR_BYTES) this.#patienceMs = SHORT_PATIENCE_MS
    const cursor = new LogCursor(this.#options)
    if (this.#header !== undefined) cursor.restore(this.#rules.positionOf(this.#header))
    const until = Math.max(cursor.seq, this.#options.before?.seq ?? 0)
    const isComparable = until > 0 && log.firstSeq <= Math.max(1, cursor.seq)
    this.#phase = isComparable ? { _tag: "Comparing", seq, cursor, until } : { _tag: "Fetching", seq }
    return [{ _tag: "Reattach" }]
  }

  #compare(
    { seq, cursor, until }: Phase & { readonly _tag: "Comparing" },
    entries: ReadonlyArray<Entry>,
  ): ReadonlyArray<ReplicaOutput> {
    this.#progressed()
    for (const entry of entries) {
      const continuation = cursor.follow(entry)
      if (continuation !== "next" && continuation !== "again") return this.#end()
      if (cursor.seq < until) continue
      this.#phase = { _tag: "Fetching", seq }
      return [{ _tag: "Reattach" }]
    }
    return []
  }

  #fetch(seq: number, input: ReplicaInput, now: ClockReading | undefined): ReadonlyArray<ReplicaOutput> {
    if (input._tag === "Attached")
      return this.#replica.step({ ...input, firstSeq: Math.max(input.firstSeq, seq), isShortened: true }, now)
    if (input._tag === "Answer" && this.#isUseless(input.answer)) {
      this.#lacking.add(input.from)
      if (input.answer._tag === "Manifest") return []
    }
    // The certificate may lie far ahead.
    const readSeq = input._tag === "Entries" ? Math.min(this.#lastSeq, input.entries.at(-1)?.seq ?? 0) : 0
    const outputs = this.#replica.step(input, now)
    if (readSeq > this.#readSeq || outputs.some(({ _tag }) => _tag === "Stage")) this.#progressed()
    this.#readSeq = Math.max(this.#readSeq, readSeq)
    if (outputs.some(({ _tag }) => _tag === "Install" || _tag === "Halt")) this.#phase = { _tag: "Ended" }
    return outputs
  }

  #isUseless(answer: TransferReply): boolean {
    if (answer._tag !== "Manifest") return answer._tag === "Gone"
    return unlessMalformed(() => this.#rules.mayStartFrom?.(answer.header) ?? true) !== true
  }

  #progressed(): void {
    this.#idleMs = 0
    this.#lacking.clear()
  }

  /** Call it once per tick. */
  #isHopeless(): boolean {
    this.#idleMs += this.#rules.tickMs
    return this.#idleMs >= this.#patienceMs || this.#members.every((member) => this.#lacking.has(member))
  }

  #passOn(log: LogConnectedInput, now: ClockReading | undefined): ReadonlyArray<ReplicaOutput> {
    this.#phase = { _tag: "Ended" }
    return this.#replica.step(log, now)
  }

  #end(): ReadonlyArray<ReplicaOutput> {
    invariant(this.#phase._tag !== "Ended", "a replica abandons its shortcut only once")
    this.#phase = { _tag: "Ended" }
    return [{ _tag: "Reattach" }]
  }
}
