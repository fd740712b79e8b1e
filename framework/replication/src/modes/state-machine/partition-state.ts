import { type ActorTable, OUTBOX_CLASS, type PartitionFacts, usesMessaging } from "@lockstep/actor"
import {
  type Attestation,
  type Batch,
  type ClientId,
  type Digest,
  describeBuildDifferences,
  type Entry,
  invariant,
  type OpenSessionEntry,
  type Roster,
  type Schema,
  SessionTable,
  type StoredBatchResult,
  replicaSource,
} from "@lockstep/core"
import type { Checkpoint } from "../../protocol/checkpoint.ts"
import type { ReplicaEvent } from "../../protocol/event.ts"
import type { ReplicaOutput } from "../../protocol/mode.ts"
import type { LogCursor } from "../../replica/log-cursor.ts"
import type { BuildActivation } from "./active-build-tracker.ts"
import { BatchExecutor } from "./batch-executor.ts"
import { BuildCutover } from "./build-cutover.ts"
import type { Checkpointer, CheckpointHeader } from "./checkpoint.ts"
import { CodeAgreement } from "./code-agreement.ts"
import { budgetsEntries, countsRewrittenPages, votesOnStuckCalls } from "./earlier/rules.ts"
import { UnrecordedCalls } from "./earlier/unrecorded-calls.ts"
import { EntryBudget } from "./entry-budget.ts"
import { STATE_MACHINE_ENTRIES, type StateMachineEnvelope } from "./entries.ts"
import { StateMachineMessaging } from "./messaging.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import { type SchemaEntryResult, SchemaTracker } from "./schema-tracker.ts"
import { PartitionSecret } from "./secret.ts"
import { Voter } from "./voter.ts"
import { ExecutionGate } from "./execution-gate.ts"
import { type Verdicts, VerdictTally } from "./verdict-tally.ts"
import { type VerdictEntry } from "./verdict-entries.ts"
import { type ReadAheadStart } from "./read-ahead.ts"
import { type Execution } from "../../protocol/stuck.ts"
import type { SplitCommand } from "../../split/entry.ts"
import { type SplitHost, SplitTracker } from "../../split/tracker.ts"
import { inheritedHeaderOf } from "./restore.ts"

/** The result of applying a log entry. The replica chooses its next action from this result. */
export type EntryResult =
  /** The entry needs no further action, or this replica's build does not execute it. */
  | { readonly _tag: "Done" }
  /** The entry is malformed, has the wrong writer, or has lost against another operator's change. */
  | { readonly _tag: "Rejected" }
  | { readonly _tag: "Answered"; readonly client: ClientId; readonly answer: StoredBatchResult }
  | { readonly _tag: "Attested"; readonly attestation: Attestation }
  | { readonly _tag: "Reconfigured"; readonly roster: Roster }
  /** The entry declares class versions, or completes the agreement on their code. */
  | { readonly _tag: "Upgraded"; readonly build: Exclude<SchemaEntryResult, "ignored"> }
  | { readonly _tag: "RateLimitsSet" }
  | { readonly _tag: "CheckpointRequested" }
  | { readonly _tag: "EarlyCheckpoint"; readonly asOf: number }
  | { readonly _tag: "Compacted" }
  /** The entry decides a verdict. Unless it `isReflected`, the state holds the changes of the skipped execution. */
  | { readonly _tag: "Skipped"; readonly execution: Execution; readonly isReflected: boolean }

export interface AppliedEntry {
  /** Undefined if the entry is malformed or has the wrong writer. */
  readonly envelope: StateMachineEnvelope | undefined
  readonly result: EntryResult
  /** The number of messages that have executed at the entry. */
  readonly messages: number
  /** The number of rows that the entry has deleted, because they belong to the partition's children. */
  readonly prunedRows: number
  /** The number of pages that the entry has added to the next checkpoint, and a share for each that it has written. */
  readonly changedPages: number
  /** The rough size of the actors that the entry has added to the next checkpoint. Earlier rules count nothing. */
  readonly changedBytes: number
}

interface PartitionStateSetup {
  readonly actors: ActorTable
  /** The owner advances it before each call of `apply`. */
  readonly cursor: LogCursor
  readonly votes: number
  /** False if checkpoints are stored as shards. */
  readonly keepsCopies: boolean
  /**
   * Set for a copy that only serves to compare builds. It executes every entry, whichever build the log names, and
   * under the execution rules `semantics`. Default: the rules that the log names.
   */
  readonly shadow?: { readonly semantics: number | undefined }
}

/**
 * The replicated state of one partition, which is a function of its log. `apply` is the only code that applies an
 * entry, for replicas and for the upgrade gate.
 */
export class PartitionState {
  readonly actors: ActorTable
  readonly sessions: SessionTable
  readonly voter: Voter
  readonly schema: SchemaTracker
  readonly cutover: BuildCutover
  readonly secret: PartitionSecret
  readonly code: CodeAgreement
  readonly unrecorded: UnrecordedCalls
  readonly execution: BatchExecutor
  readonly gate = new ExecutionGate()
  readonly split: SplitTracker
  /** No entry after this position has changed the state of `split`. */
  splitSeq = 0
  verdicts = new VerdictTally()
  /** Undefined unless a class has `messaging: true`. */
  readonly messaging: StateMachineMessaging | undefined
  /** The last executed entry, if a schema upgrade that requires another build has stopped the execution. */
  stoppedAt: { readonly seq: number; readonly chain: Digest } | undefined
  readonly #options: StateMachineReplicaOptions
  readonly #cursor: LogCursor
  readonly #budget: EntryBudget = new EntryBudget(this)
  readonly #shadow: PartitionStateSetup["shadow"]
  #appliedSeq = 0
  #prunedRows = 0

  constructor(options: StateMachineReplicaOptions, setup: PartitionStateSetup) {
    const { definitions, roster, logId: log, observer, stopwatch } = options
    const { actors, cursor, votes, keepsCopies } = setup
    const [voter, sessions] = [new Voter(options, votes), new SessionTable(options.sessionLimits)]
    this.#options = options
    this.#cursor = cursor
    this.#shadow = setup.shadow
    this.actors = actors
    this.sessions = sessions
    this.voter = voter
    this.schema = new SchemaTracker(definitions, options)
    const secret = (this.secret = new PartitionSecret(options, () => this.cutover.semantics))
    this.code = new CodeAgreement(options, { votes, keepsCopies }, this)
    this.unrecorded = new UnrecordedCalls(options.codeDoubt, () => this.cutover)
    const awaited = [secret, this.code, this.unrecorded]
    this.cutover = new BuildCutover(options, { votes, roster, keepsCopies, awaited })
    const [{ gate }, budget, facts] = [this, this.#budget, this.#facts()]
    this.messaging = usesMessaging(definitions)
      ? new StateMachineMessaging(options, {
          actors,
          cursor,
          voter,
          gate,
          budget,
          facts,
          secret,
          semantics: () => this.#semantics,
          activeBuild: () => this.cutover.activeDigest,
        })
      : undefined
    const outbox = this.messaging?.outbox
    const split = (this.split = new SplitTracker(options, outbox))
    this.execution = new BatchExecutor({
      log,
      past: cursor,
      actors,
      sessions,
      gate,
      budget,
      split,
      facts,
      secret,
      outbox,
      observer,
      stopwatch,
    })
  }

  #facts(): PartitionFacts {
    return {
      partitioning: () => this.split.partitioning,
      groupOf: () => this.#options.group,
      hasOpenRuns: (actor) => this.messaging?.outbox.runs.hasOpen(actor) === true,
      overloadOf: (definition) => this.messaging?.outbox.overloadOf(definition),
      quarantineOf: (call) => this.gate.quarantineOf(call),
      refusalOf: (call, actions) => this.messaging?.outbox.room.refusalOf(call, actions),
    }
  }

  /** Whether this build executes the entries at the cursor. If not, only rosters, builds and schemas are tracked. */
  get executes(): boolean {
    return this.stoppedAt === undefined && !this.#isFollowing
  }

  /** The fields of a checkpoint's header, as of the last entry. */
  get header(): Omit<CheckpointHeader, "root"> {
    return {
      ...this.#cursor.position,
      ...this.schema.stated,
      roster: this.voter.roster,
      builds: this.cutover.encoded,
      semantics: this.cutover.isStated ? undefined : this.cutover.rules.adopted,
      code: this.code.agreed,
      rateLimits: this.execution.limiter.snapshot,
      stuck: this.#stuck,
    }
  }

  get #stuck(): CheckpointHeader["stuck"] {
    const [verdicts, gate] = [this.verdicts.state, this.gate.state]
    const lists = [verdicts.statements, verdicts.skipped, gate.anticipated, gate.quarantine]
    return lists.every(({ length }) => length === 0) ? undefined : { verdicts, gate }
  }

  /** The state from which to look for the verdicts on later entries. */
  get readAheadStart(): ReadAheadStart {
    const { roster, quorum } = this.voter
    return { seq: this.#cursor.seq, roster, quorum, verdicts: this.verdicts.state }
  }

  /** No incarnation of this replica has released an entry from this position on. Not replicated. */
  get provenFrom(): number | undefined {
    const from = this.gate.provenFrom
    if (from === undefined) return undefined
    if (this.#isFollowing) return this.cutover.firstUnreleasedOf(from)
    return Math.max(from, (this.stoppedAt ?? this.#cursor).seq + 1)
  }

  /** Whether the watchdog watches the entries at the cursor, and the voters' statements count. */
  get votesOnStuckCalls(): boolean {
    return votesOnStuckCalls(this.#semantics)
  }

  /**
   * Loads a checkpoint and moves the cursor to it. The caller restores the schema and the builds first, because they
   * decide whether this build may load it. Returns its header and digest. Throws WrongBuild or Malformed.
   */
  restore(
    checkpoint: Checkpoint,
    checkpointer: Checkpointer,
  ): { readonly header: CheckpointHeader; readonly state: Digest } {
    const outbox = this.messaging?.outbox
    const { header, state, sessions, split, secret } = checkpointer.restore(checkpoint, (row) =>
      row.type === OUTBOX_CLASS.type && outbox !== undefined
        ? outbox.load(row.key, row.bytes)
        : this.actors.restore(row),
    )
    for (const [type, count] of checkpoint.index?.actorCounts ?? []) this.actors.restoreStored(type, count)
    this.cutover.rules.adopted = header.semantics
    this.code.agreed = header.code
    this.sessions.restore(sessions)
    this.split.load(split)
    this.secret.restore(secret)
    this.splitSeq = header.seq
    this.actors.keepsTombstones = this.split.isDivided
    this.execution.limiter.restore(header.rateLimits)
    this.verdicts = new VerdictTally(header.stuck?.verdicts)
    if (header.stuck !== undefined) this.gate.restore(header.stuck.gate)
    this.#cursor.restore(header)
    this.messaging?.restored()
    this.voter.restore(header.roster)
    return { header, state }
  }

  /**
   * Applies the entry at the cursor. An entry that `isReplayed` is neither traced nor reported. Throws Malformed if
   * a row on disk is damaged.
   */
  apply(entry: Entry, isReplayed: boolean, outputs: Array<ReplicaOutput>): AppliedEntry {
    const { seq, timeNs } = this.#cursor
    invariant(entry.seq === seq, "the entry that is applied is the one at the cursor")
    invariant(
      this.#appliedSeq === 0 || seq === this.#appliedSeq + 1,
      "entries are applied once, without gaps",
    )
    this.#appliedSeq = seq
    this.#prunedRows = 0
    const envelope = STATE_MACHINE_ENTRIES.read(entry)
    this.unrecorded.read(envelope)
    const activation = this.cutover.read({ seq, timeNs }, envelope)
    if (activation !== undefined) {
      this.schema.handleBuildChange(activation)
      if (activation.before !== undefined) this.gate.lift(timeNs)
      if (!isReplayed) outputs.push({ _tag: "Report", event: buildEventOf(activation) })
    }
    // Entries that are executed again after a takeover have never been answered, so they count as new.
    const wasAnswered = isReplayed && this.#options.takesOverAt === undefined
    this.gate.beginEntry(this.#cursor, this.votesOnStuckCalls ? this.#options.watchdog?.watch : undefined)
    this.#budget.beginEntry(this.#semantics)
    const { pages, changedBytes: changedBefore } = this.actors
    const [pagesBefore, bytesBefore] = [pages.changedCount, pages.writtenBytes]
    const result =
      envelope === undefined ? REJECTED : this.#apply(envelope, entry.source, wasAnswered, outputs)
    this.gate.endEntry()
    pages.checkIntact() // a run's condition may have read one
    const written = pages.writtenBytes - bytesBefore
    const rewrites =
      written > 0 && countsRewrittenPages(this.#semantics) ? written / REWRITTEN_BYTES_PER_PAGE : 0
    const messages = this.messaging?.takeExecuted() ?? 0
    const changedPages = pages.changedCount - pagesBefore + rewrites
    const grownBytes = this.actors.changedBytes - changedBefore
    const changedBytes = grownBytes > 0 && budgetsEntries(this.#semantics) ? grownBytes : 0
    return { envelope, result, messages, prunedRows: this.#prunedRows, changedPages, changedBytes }
  }

  /** Returns a skipped execution that a reader ahead has found, and whose changes this state holds. */
  findUnreflected({ skipped }: Verdicts): Execution | undefined {
    return skipped.find(
      (one) => one.seq <= this.#cursor.seq && !this.verdicts.isSkipped(one) && !this.gate.anticipates(one),
    )
  }

  /** Whether an `EarlyCheckpoint` entry from this writer counts. */
  mayAskForCheckpoint(source: string): boolean {
    return this.voter.roster.voters.some((replica) => replicaSource({ replica }) === source)
  }

  #apply(
    envelope: StateMachineEnvelope,
    source: string,
    isReplayed: boolean,
    outputs: Array<ReplicaOutput>,
  ): EntryResult {
    switch (envelope._tag) {
      case "Opening":
      case "Batch":
        return this.executes ? this.#answer(envelope, isReplayed, outputs) : DONE
      case "Messaging":
        if (!this.executes) return DONE
        return this.messaging?.applyEntry({ entry: envelope.entry, source, isReplayed }, outputs)
          ? DONE
          : REJECTED
      case "Attestation":
        // A replica that has stopped at an upgrade still needs its last checkpoint confirmed.
        if (this.#isFollowing || !this.cutover.counts(envelope)) return DONE
        return { _tag: "Attested", attestation: envelope }
      case "Reconfiguration":
        return this.#reconfigure(envelope.roster, source)
      case "Upgrade":
        return this.stoppedAt === undefined ? this.#upgrade(envelope.schema, source) : DONE
      case "RateLimits":
        if (!this.executes) return DONE
        return this.execution.setRateLimits(envelope, source, this.schema.schema)
          ? { _tag: "RateLimitsSet" }
          : REJECTED
      case "BuildAnnouncement":
      case "AbandonBuild":
        return DONE // the cutover has read them
      case "ChangeAllowance":
        return DONE // the checkpoint tracker reads it
      case "ErasuresSaved":
        return DONE // only truncation reads it
      case "RulesAnnouncement":
        if (this.cutover.isStated || !this.cutover.rules.read(envelope, this.voter.roster)) return DONE
        return this.#takesRequests ? { _tag: "CheckpointRequested" } : DONE
      case "CodeAnnouncement":
        if (!this.executes || !this.code.read(envelope)) return DONE
        return { _tag: "Upgraded", build: this.schema.followCode(envelope.code) }
      case "CheckpointRequest":
        return this.#takesRequests ? { _tag: "CheckpointRequested" } : DONE
      case "EarlyCheckpoint":
        if (!this.executes) return DONE
        return this.mayAskForCheckpoint(source) ? { _tag: "EarlyCheckpoint", asOf: envelope.asOf } : REJECTED
      case "Compaction":
        return this.#compact(envelope.resultsUpTo)
      case "Stuck":
      case "Finished":
        return this.votesOnStuckCalls ? this.#count(envelope) : DONE
      case "Skip":
        return this.#count(envelope)
      case "Lift":
        this.#options.watchdog?.watch.lifted?.(this.#cursor.seq)
        this.gate.lift(this.#cursor.timeNs)
        return DONE
      case "QuarantineRequest":
        if (this.executes) this.gate.requests.count(envelope, this.voter)
        return DONE
      case "Secret":
        if (this.executes) this.secret.read(envelope.secret)
        return DONE
      case "Split":
        return this.executes ? this.#split(envelope.command, isReplayed, outputs) : DONE
      case "Unknown":
        return this.executes ? REJECTED : DONE
    }
  }

  #answer(
    envelope: OpenSessionEntry | Batch,
    isReplayed: boolean,
    outputs: Array<ReplicaOutput>,
  ): EntryResult {
    const { client } = envelope
    if (envelope._tag === "Opening")
      return { _tag: "Answered", client, answer: this.execution.open(envelope) }
    this.messaging?.beginEntry(isReplayed)
    const answer = this.execution.execute(envelope, isReplayed, this.#semantics)
    this.messaging?.endEntry(isReplayed, outputs)
    return answer === undefined ? DONE : { _tag: "Answered", client, answer }
  }

  #split(command: SplitCommand, isReplayed: boolean, outputs: Array<ReplicaOutput>): EntryResult {
    const { split, actors } = this
    const rows = split.apply(command, this.#splitHost)
    if (rows === undefined) return DONE
    this.#prunedRows = rows
    this.splitSeq = this.#cursor.seq
    actors.keepsTombstones = split.isDivided
    this.messaging?.beginEntry(isReplayed)
    this.messaging?.endEntry(isReplayed, outputs)
    // The children wait for the checkpoint at the split. One at the hold leaves it few changes.
    const isOwnHold = command._tag === "Hold" && command.attempt.group === this.#options.group
    const isDue = isOwnHold || command._tag === "Split" || (command._tag === "Prune" && !split.isDivided)
    return isDue && this.#takesRequests ? { _tag: "CheckpointRequested" } : DONE
  }

  readonly #splitHost: SplitHost = {
    handOver: (partitions) => {
      const [{ seq: position, timeNs }, { limiter }] = [this.#cursor, this.execution]
      // Each partition allows a smaller share of a caller's limit from now on.
      limiter.restore(limiter.snapshot && { ...limiter.snapshot, partitions })
      return { position, timeNs, roster: this.voter.roster, header: inheritedHeaderOf(limiter.snapshot) }
    },
    prunerOf: (isGone) => this.actors.prunerOf(isGone),
    pruneTombstones: (isGone) => this.actors.pruneTombstones(isGone),
  }

  #reconfigure(roster: Roster, source: string): EntryResult {
    if (!this.voter.follow(roster, source)) return REJECTED
    this.cutover.reconfigured(roster, this.#cursor.seq, this.#cursor.timeNs)
    this.messaging?.outbox.reconfigured()
    this.verdicts.reconfigured(roster)
    return { _tag: "Reconfigured", roster }
  }

  /** Sets the class versions for the entries that follow. */
  #upgrade(schema: Schema, source: string): EntryResult {
    const { seq, chain } = this.#cursor
    const build = this.schema.follow(schema, { source, seq })
    if (build === "ignored") return REJECTED
    this.cutover.upgraded(schema)
    if (this.cutover.isFollowing || this.#shadow !== undefined) return DONE
    if (build === "stops") this.stoppedAt = { seq, chain }
    if (build === "stops") this.code.agreed = undefined // the next class versions bring their own code
    return { _tag: "Upgraded", build }
  }

  #count(entry: Exclude<VerdictEntry, { _tag: "Lift" }>): EntryResult {
    const execution = this.verdicts.read(entry, this.#cursor.seq, this.voter.roster)
    if (execution === undefined || this.#isFollowing) return DONE
    if (this.stoppedAt === undefined)
      return { _tag: "Skipped", execution, isReflected: this.gate.settle(execution) }
    const isReflected = execution.seq > this.stoppedAt.seq || this.gate.anticipates(execution)
    return { _tag: "Skipped", execution, isReflected }
  }

  #compact(resultsUpTo: number | undefined): EntryResult {
    if (resultsUpTo === undefined || !this.#takesRequests) return DONE
    this.sessions.dropResults((answer) => answer.seq <= resultsUpTo)
    return { _tag: "Compacted" }
  }

  /** Whether an operator's request for a checkpoint counts at this entry. A switch of builds takes precedence. */
  get #takesRequests(): boolean {
    const hasCheckpoints = this.#options.checkpointEveryBatches !== undefined || this.#shadow !== undefined
    return (
      hasCheckpoints && this.executes && !this.cutover.takesOver && !this.cutover.isMarked(this.#cursor.seq)
    )
  }

  get #isFollowing(): boolean {
    return this.cutover.isFollowing && this.#shadow === undefined
  }

  get #semantics(): number {
    return this.#shadow?.semantics ?? this.cutover.semantics
  }
}

/**
 * Writing this many bytes of pages counts like one more changed page. A restart repeats each write since the last
 * checkpoint, and calls with idempotency keys write the same few pages again and again.
 */
const REWRITTEN_BYTES_PER_PAGE = 8192

const DONE: EntryResult = { _tag: "Done" }
const REJECTED: EntryResult = { _tag: "Rejected" }

function buildEventOf({ build, since, before }: BuildActivation): ReplicaEvent {
  const differences = before ? describeBuildDifferences(before, build) : []
  return { event: "build", build: build.digest, since, differences }
}
