import { ActorTable } from "@lockstep/actor"
import {
  type StoredBatchResult,
  type ClientId,
  digest,
  decodeVoteRequest,
  type Entry,
  Malformed,
  type Roster,
  unlessMalformed,
  invariant,
} from "@lockstep/core"
import { type CheckpointChanges, unwrittenBytesMaxNow } from "../../protocol/checkpoint.ts"
import type { HaltReport } from "../../protocol/halt.ts"
import type { LogConnectedInput } from "../../protocol/log.ts"
import type { ClockReading, ReplicaInput, ReplicaOutput, ReplicaProtocol } from "../../protocol/mode.ts"
import { type ReplicaStatus, type SplitView } from "../../protocol/status.ts"
import type { SchemaEntryResult } from "./schema-tracker.ts"
import { restoreReplica } from "./startup.ts"
import { type AttestationComparison, type CheckpointPolicy, CheckpointTracker } from "./checkpoint-tracker.ts"
import type { VotePayloadMode, Voter } from "./voter.ts"
import { LogCursor, type LogViolation } from "../../replica/log-cursor.ts"
import { HeldEntries } from "./held-entries.ts"
import { PersistQueue } from "./persist-queue.ts"
import { PeerGossip } from "./peer-gossip.ts"
import { stalemateRemedyOf } from "./stalemate.ts"
import { StateTransfer } from "./state-transfer.ts"
import type { BuildCutover, DueCheckpoint } from "./build-cutover.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import { type EntryResult, PartitionState } from "./partition-state.ts"
import { firstPositionOf } from "../../split/state.ts"
import { WireFormatByte } from "../../wire/formats.ts"
import { QuarantineRequester } from "./quarantine-requester.ts"
import { ReadServer } from "./read-server.ts"
import { VerdictSearch } from "./verdict-search.ts"
import { stuckStatusOf, VerdictVoter } from "./verdict-voter.ts"
import {
  type StuckRecord,
  type StuckStatus,
  formatExecution,
  type Execution,
  describeStuckCause,
} from "../../protocol/stuck.ts"

/** A phase in a replica's life cycle. `NEXT_PHASES` lists the allowed transitions. */
type Phase =
  /** The replica reads the log, and executes it if its build is the active one. */
  | { readonly _tag: "Following" }
  /**
   * The replica looks for verdicts without executing: before it replays the log, and before the entry of a `record`.
   * `search` is undefined until the replica is attached to the log.
   */
  | {
      readonly _tag: "ReadingAhead"
      readonly record: StuckRecord | undefined
      readonly search: VerdictSearch | undefined
    }
  /** The replica needs a peer's checkpoint at or after `from`, and waits to be attached to the log. */
  | { readonly _tag: "AwaitingTransfer"; readonly from: number }
  /** The replica neither executes nor votes. `from` is 0 if any checkpoint that the log continues will do. */
  | { readonly _tag: "Transferring"; readonly from: number; readonly transfer: StateTransfer }
  /** The replica only listens to its peers, whose progress may prove that the fault is its own. */
  | { readonly _tag: "Halted"; readonly report: HaltReport }
  /** The shell replaces this instance with a new one. `report` is set if the replica had halted. */
  | { readonly _tag: "Replaced"; readonly report: HaltReport | undefined }

const NEXT_PHASES: Readonly<Record<Phase["_tag"], ReadonlyArray<Phase["_tag"]>>> = {
  Following: ["ReadingAhead", "AwaitingTransfer", "Transferring", "Halted", "Replaced"],
  ReadingAhead: ["ReadingAhead", "Following", "AwaitingTransfer", "Transferring", "Halted", "Replaced"],
  AwaitingTransfer: ["Transferring", "Halted"],
  Transferring: ["Following", "AwaitingTransfer", "Halted", "Replaced"],
  Halted: ["Replaced"],
  Replaced: [],
}

/**
 * Replica protocol of the state machine mode, for one partition. The replica executes log entries, and sends
 * each result to the client as a vote. The replica's state depends only on the content of the log, not on
 * when the entries arrive or how they are grouped for delivery.
 */
export class StateMachineReplica implements ReplicaProtocol {
  readonly #options: StateMachineReplicaOptions
  readonly #state: PartitionState
  readonly #voter: Voter
  /** Tracks whether this replica runs the active build. */
  readonly #cutover: BuildCutover
  readonly #peers: PeerGossip
  readonly #checkpoints: CheckpointTracker
  /**
   * The queue writes no checkpoint while this replica may run the wrong code, because a restart with the right code
   * would go on from that state. It still writes erasure-coded shards, from which no replica restarts.
   */
  readonly #persists = new PersistQueue(() => this.#state.unrecorded.isAwaited && !this.#holding.coding)
  readonly #held = new HeldEntries()
  readonly #verdicts: VerdictVoter
  /** Undefined without a watchdog. */
  readonly #quarantines: QuarantineRequester | undefined
  readonly #reads: ReadServer
  readonly #holding: CheckpointPolicy
  #phase: Phase = { _tag: "Following" }
  /** The phase to return to if no peer serves the checkpoint that `LogShortcut` has found. */
  #beforeShortcut: Phase | undefined
  #reportedWaitReason: string | undefined
  #isDisputeReported = false
  /** Whether the replica has resent its last checkpoint digest, which the log may have missed. */
  #hasAttestedAtStart = false
  /** Describes the mismatch if f+1 other replicas report a checkpoint digest that differs from ours. */
  #divergence: string | undefined
  /** The rows of the checkpoint that the replica starts from, if they still have to be written to disk. */
  #toPersist: CheckpointChanges | undefined
  readonly #cursor: LogCursor
  /**
   * The position at which the log ended when this replica first connected to it. The replica replays the
   * entries up to this position without sending votes, because other replicas have already voted on those
   * entries. A client that still needs a vote requests it. `#earlyOpenings` is the exception.
   */
  #replayUntil: number | undefined
  /**
   * Set until a new partition has replayed its log for the first time. Clients come before its replicas, and cannot
   * request the votes on a session opening, so the replica keeps the last opening of each.
   */
  #earlyOpenings: Map<ClientId, StoredBatchResult> | undefined
  #malformed = 0
  /** The monotonic time, in milliseconds, that was last passed to `step()`. */
  #nowMs = 0

  constructor(options: StateMachineReplicaOptions, holding: CheckpointPolicy) {
    this.#options = options
    this.#holding = holding
    const [actors, cursor, { votes, coding }] = [new ActorTable(options), new LogCursor(options), holding]
    const state = new PartitionState(options, { actors, cursor, votes, keepsCopies: coding === undefined })
    const peers = new PeerGossip(options, state.voter, state.schema, votes)
    const checkpoints = new CheckpointTracker(options, holding, state)
    this.#state = state
    this.#voter = state.voter
    this.#cutover = state.cutover
    this.#cursor = cursor
    this.#peers = peers
    this.#checkpoints = checkpoints
    this.#verdicts = new VerdictVoter(options, state.gate, votes)
    this.#quarantines = options.watchdog && new QuarantineRequester(options.replica, state)
    this.#reads = new ReadServer(options, state, cursor)
    const start = restoreReplica(options, { state, cursor, peers, checkpoints })
    if (start.fetchFrom !== undefined) this.#enter({ _tag: "AwaitingTransfer", from: start.fetchFrom })
    this.#toPersist = start.toPersist
    if (cursor.seq > 0 && cursor.seq === firstPositionOf(options.partition)) this.#earlyOpenings = new Map()
  }

  get status(): ReplicaStatus {
    const { actors, sessions, schema, execution, messaging, stoppedAt, unrecorded } = this.#state
    const { seq: applied, chain } = stoppedAt ?? this.#cursor
    const [phase, stuck] = [this.#phase, this.#stuck]
    return {
      applied,
      chain,
      from: phase._tag === "Transferring" ? phase.transfer.from : Math.max(1, this.#cursor.seq),
      heldEntries: this.#held.count,
      caughtUp:
        (phase._tag === "Following" || phase._tag === "Halted") &&
        schema.waitReason === undefined &&
        this.#cursor.waitReason === undefined &&
        this.#held.waitReasonAt(this.#nowMs) === undefined &&
        !unrecorded.isAwaited &&
        // A replica on probation announces no build, and no peer waits for it.
        (this.#cutover.isReadyAs(this.#voter.role) || this.#voter.probation === "open") &&
        this.#hasReadAll &&
        !this.#mustWithdraw,
      halted: "report" in phase ? phase.report : undefined,
      actors: actors.size,
      resident: actors.resident,
      sessions: sessions.size,
      executed: execution.executed,
      stable: this.#checkpoints.stable,
      durable: this.#checkpoints.durable,
      disputed: this.#checkpoints.disputed,
      awaitedHolders: () => this.#checkpoints.awaited,
      roster: this.#voter.roster,
      role: this.#voter.role,
      onProbation: this.#voter.probation === "open",
      probation: this.#voter.probation,
      schema: schema.schema,
      waits: this.#reportedWaitReason,
      build: this.#cutover.status,
      semantics: this.#cutover.semantics,
      hasLoadedErased: this.#state.executes ? actors.erasures.hasLoaded : undefined,
      // A replica that waits for a verdict could not see its own announcement. Any other first completes its
      // checkpoint, against which the next build checks its classes.
      mayLeave: stuck !== undefined || (this.#cutover.mayLeave && !this.#checkpoints.isTaking),
      stuck,
      provenFrom: this.#state.provenFrom,
      writers: this.#state.gate.writers,
      quarantine: this.#quarantine,
      repeated: execution.repeated,
      malformed: this.#malformed,
      rateLimits: execution.limiter.status,
      messaging: messaging && (() => messaging.view),
      split: this.#state.executes ? this.#splitView : undefined,
      stored: () => actors,
      storedShard: this.#checkpoints.storedShard,
      stateDigest: () => (messaging ? digest(actors.digest() + messaging.outbox.digest()) : actors.digest()),
    }
  }

  get #stuck(): StuckStatus | undefined {
    const phase = this.#phase
    if (phase._tag !== "ReadingAhead" || phase.record === undefined || !phase.search?.hasReadAll)
      return undefined
    return stuckStatusOf(phase.record, phase.search.ahead)
  }

  readonly #splitView = (): SplitView => {
    const { split, splitSeq } = this.#state
    const releasedUpTo = this.#isExecuting && !this.#mustWithdraw ? (this.#cutover.releasedUpTo ?? -1) : -1
    return {
      state: split.state,
      partitions: split.partitions,
      ownership: split.ownership,
      isDrained: split.isDrained,
      isCommitted: splitSeq <= releasedUpTo && this.#voter.mayVote,
      finalUpTo: Math.min(releasedUpTo, this.#checkpoints.confirmed),
      isDurable: this.#checkpoints.durable > 0,
    }
  }

  readonly #quarantine: ReplicaStatus["quarantine"] & {} = (nowMs) =>
    Array.from(this.#state.executes ? this.#state.gate.quarantine.activeAt(nowMs) : [], (method) => ({
      ...method,
      stack: this.#verdicts.stackOf(method),
    }))

  step(input: ReplicaInput, now?: ClockReading): ReadonlyArray<ReplicaOutput> {
    this.#nowMs = now?.monotonicMs ?? this.#nowMs
    if (now !== undefined) this.#state.messaging?.observeClock(now)
    const outputs: Array<ReplicaOutput> = []
    const phase = this.#phase
    if (phase._tag === "Halted" && input._tag === "Peer")
      this.#handleReportAfterHalt(phase.report, input.from, input.bytes, outputs)
    if (phase._tag === "Halted" || phase._tag === "Replaced") return outputs
    if (input._tag === "Persisted") this.#persists.written(input.seq)
    if (input._tag === "Appended") this.#verdicts.appended(input.seq)
    else if (input._tag === "SharedQuarantine") this.#quarantines?.receive(input.methods)
    else if (phase._tag === "Transferring") this.#stepTransfer(phase.transfer, input, outputs)
    else if (input._tag === "Attached") this.#attach(input, outputs)
    else if (phase._tag === "Following") this.#stepFollowing(input, outputs)
    else if (phase._tag === "ReadingAhead") this.#stepReadingAhead(phase, input, outputs)
    this.#reportWaitReason(outputs)
    this.#reportDispute(outputs)
    if (!this.#hasEnded && !this.#isIn("ReadingAhead")) this.#stepCutover(outputs)
    const isSplitting = input._tag === "Checkpoint" && input.reason === "split"
    const wantsCheckpoint = this.#isExecuting && (isSplitting || this.#checkpoints.isNeededEarly)
    const request = wantsCheckpoint ? this.#checkpoints.earlyRequest(this.#cursor.seq) : undefined
    if (request !== undefined) outputs.push({ _tag: "Append", bytes: request })
    const allowance = this.#isExecuting ? this.#checkpoints.allowance.takeStatement() : undefined
    if (allowance !== undefined) outputs.push({ _tag: "Append", bytes: allowance })
    this.#stepVerdicts(outputs)
    for (const salvage of this.#state.actors.takeSalvages())
      outputs.push({ _tag: "Report", event: { event: "salvaged", ...salvage } })
    const isReleasing = this.#isExecuting && !this.#mustWithdraw
    this.#state.messaging?.poll(isReleasing ? this.#cutover.releasedUpTo : undefined, outputs)
    if (!this.#reads.isIdle) this.#serveReads(isReleasing ? this.#cutover.releasedUpTo : undefined, outputs)
    return outputs
  }

  #serveReads(releasedUpTo: number | undefined, outputs: Array<ReplicaOutput>): void {
    if (this.#hasEnded) return
    try {
      this.#reads.serve(releasedUpTo, outputs)
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
      this.#rejoin(outputs, "store-damaged", cause.message)
    }
  }

  #stepVerdicts(outputs: Array<ReplicaOutput>): void {
    const { verdicts } = this.#state
    const { seq } = this.#cursor
    if (this.#hasEnded) return
    this.#quarantines?.step(this.#isExecuting ? "current" : "behind", outputs)
    if (!this.#isIn("Following") || !this.#hasReadAll) return
    this.#verdicts.checkProofs(verdicts)
    if (this.#mustWithdraw) this.#verdicts.withdraw(verdicts, this.#voter.roster, seq, outputs)
    if (verdicts.state.statements.length === 0) return
    this.#verdicts.forgetAbstention(outputs)
    if (this.#isExecuting && this.#voter.mayVote)
      this.#verdicts.claimFinished(verdicts, { seq: seq + 1, index: 0 }, outputs)
    if (!this.#state.executes && !this.#mustWithdraw && this.#options.watchdog?.records !== undefined)
      this.#verdicts.abstain(this.#state, seq, outputs)
  }

  /**
   * Whether the log may yet skip an entry that this voter has finished, because an earlier incarnation
   * has stated that it was stuck there. The voter then neither votes nor attests.
   */
  get #mustWithdraw(): boolean {
    if (this.#verdicts.hasWithdrawn(this.#state.verdicts)) return false
    return this.#voter.isVoter && this.#state.votesOnStuckCalls && !this.#cutover.isFollowing
  }

  #enter(next: Phase): void {
    const { _tag: current } = this.#phase
    invariant(NEXT_PHASES[current].includes(next._tag), `a replica may go from ${current} to ${next._tag}`)
    this.#phase = next
    this.#held.clear()
  }

  #isIn(tag: Phase["_tag"]): boolean {
    return this.#phase._tag === tag
  }

  get #hasEnded(): boolean {
    return this.#isIn("Halted") || this.#isIn("Replaced")
  }

  /** Whether the replica has caught up, and executes new entries with the right build. */
  get #isExecuting(): boolean {
    return (
      this.#isIn("Following") &&
      this.#state.stoppedAt === undefined &&
      this.#hasReadAll &&
      this.#isBuildConfirmed
    )
  }

  /**
   * Advances the switch between builds. Sends the withheld votes that may now be sent, and announces this
   * replica's build in the log. If the group has just activated this replica's build, starts fetching the
   * checkpoint to execute from.
   */
  #stepCutover(outputs: Array<ReplicaOutput>): void {
    this.#sendReleased(outputs)
    if (this.#isIn("Transferring") || !this.#hasReadAll) return
    // No peer can confirm a replica that executes nothing. Like a new one, it will start from a certified checkpoint.
    if (this.#cutover.awaitsOwnBuild && this.#voter.endProbation()) outputs.push({ _tag: "Trusted" })
    if (!this.#hasAttestedAtStart && this.#cutover.isStated) this.#attest(this.#checkpoints.last(), outputs)
    this.#hasAttestedAtStart ||= !this.#mustWithdraw
    const proposal =
      this.#state.executes && this.#voter.mayVote ? this.#state.secret.takeProposal() : undefined
    if (proposal !== undefined) outputs.push({ _tag: "Append", bytes: proposal })
    const code =
      this.#isIn("Following") && this.#state.executes ? this.#state.code.takeAnnouncement() : undefined
    if (code !== undefined) outputs.push({ _tag: "Append", bytes: code })
    const announcement = this.#mayAppend
      ? (this.#cutover.announcement(this.#cursor.seq) ?? this.#cutover.rulesAnnouncement(this.#voter.roster))
      : undefined
    if (announcement !== undefined) outputs.push({ _tag: "Append", bytes: announcement })
    const [due, waiver] = [this.#cutover.dueAs(this.#voter.role), this.#cutover.waiver]
    if (waiver !== undefined) outputs.push({ _tag: "Waive", bytes: waiver })
    if (due !== undefined) this.#fetch(due, outputs)
  }

  #fetch(due: DueCheckpoint, outputs: Array<ReplicaOutput>): void {
    const from = due.certified.seq + 1
    outputs.push(...this.#beginTransfer({ from, searchFrom: from, due }).tick())
  }

  #endStalemate(outputs: Array<ReplicaOutput>): void {
    if (!this.#isExecuting || this.#checkpoints.isTaking) return
    const remedy = stalemateRemedyOf(this.#options.replica, this.#state, this.#checkpoints.compareWith)
    if (remedy === "trust" && this.#voter.endProbation()) outputs.push({ _tag: "Trusted" })
    const target = remedy === "recompute" ? this.#cutover.rewindTarget : undefined
    if (target === undefined) return
    outputs.push({ _tag: "Report", event: { event: "recomputing", seq: target.certified.seq } })
    this.#fetch(target, outputs)
  }

  get #mayAppend(): boolean {
    const { role, probation } = this.#voter
    return role !== "unlisted" && probation !== "open" && !this.#state.unrecorded.isAwaited
  }

  #sendReleased(outputs: Array<ReplicaOutput>): void {
    if (this.#mustWithdraw) return
    for (const { client, answer } of this.#cutover.released())
      this.#vote(client, answer, outputs, "designated")
  }

  #stepFollowing(input: ReplicaInput, outputs: Array<ReplicaOutput>): void {
    switch (input._tag) {
      case "Entries":
        return this.#read(input.entries, outputs)
      case "Message":
        if (input.bytes[0] !== WireFormatByte.StateMachineRead) this.#handleVoteRequest(input.bytes, outputs)
        else if (!this.#reads.receive(input.bytes)) this.#malformed++
        break
      case "Peer":
        this.#handlePeerReport(input.from, input.bytes, outputs)
        break
      case "Continue":
        this.#persist(this.#checkpoints.proceed(), outputs)
        this.#rejoinIfDiverged(outputs)
        return this.#releaseHeld(outputs)
      case "Persisted":
        this.#persists.persisted(input.seq, outputs)
        this.#attest(this.#checkpoints.persisted(input.seq), outputs)
        return this.#releaseHeld(outputs)
      case "Checkpoint": // for a backup or a split, a log entry requests the checkpoint instead
        if (input.reason === "split-vote") this.#checkpoints.compareSoon()
        if (input.reason === "log-lost" && this.#isBuildConfirmed && this.#state.stoppedAt === undefined)
          this.#persist(this.#checkpoints.takeNow(true), outputs)
        break
      case "Compact":
        return void outputs.push(...this.#checkpoints.compacted(input.id))
      case "Channel":
      case "PeerRosters":
      case "EffectEnded":
      case "EffectsClosed":
      case "Wake":
        if (this.#state.messaging?.handle(input) === false) this.#malformed++
        break
      case "Leave":
        this.#cutover.leave()
        break
      case "Tick": {
        const damage = this.#options.storeDamage?.()
        if (damage !== undefined) return this.#rejoin(outputs, "store-damaged", damage)
        this.#persists.flush(outputs)
        this.#reads.tick()
        this.#state.secret.tick()
        this.#state.code.tick()
        this.#cutover.tick(this.#hasReadAll ? this.#cursor.timeNs : undefined)
        const standing = this.#cursor.tick(this.#nowMs)
        if (standing !== "wait") this.#handleDiscontinuity(standing, outputs)
        if (this.#hasEnded) return
        this.#sendToPeers(this.#peers.tick(this.status.applied, this.status.chain), outputs)
        this.#attest(this.#checkpoints.tick(this.#cursor.seq, this.#cutover), outputs)
        this.#verdicts.tick()
        this.#quarantines?.receive()
        if (this.#hasReadAll && this.#state.votesOnStuckCalls && this.#mayAppend)
          this.#verdicts.seekProof(outputs)
        this.#endStalemate(outputs)
        break
      }
      default: // attachment and transfer inputs are handled in step(); the rest belong to other modes
    }
  }

  /** Executes the entries, until the checkpoint's writer is behind. The others are held. */
  #read(entries: ReadonlyArray<Entry>, outputs: Array<ReplicaOutput>): void {
    for (const [index, entry] of entries.entries()) {
      // The cursor waits only for a limited time for the entry that it has read before.
      if (this.#held.count > 0 || (this.#isWriterBehind && entry.seq > this.#cursor.seq)) {
        this.#held.add(entries.slice(index), this.#nowMs)
        break
      }
      if (!this.#follow(entry, outputs)) break
    }
    this.#reportUncaught(outputs)
  }

  #releaseHeld(outputs: Array<ReplicaOutput>): void {
    if (this.#held.count === 0) return
    const mayGoOn = (): boolean => !this.#isWriterBehind
    this.#held.release(this.#nowMs, mayGoOn, (entry) => this.#follow(entry, outputs))
    this.#reportUncaught(outputs)
    if (this.#held.count > 0 && mayGoOn() && this.#checkpoints.needsContinue("always"))
      outputs.push({ _tag: "Continue" })
  }

  get #isWriterBehind(): boolean {
    const { unwrittenBytes } = this.#persists
    return unwrittenBytes > 0 && unwrittenBytes >= unwrittenBytesMaxNow(this.#options)
  }

  #reportUncaught(outputs: Array<ReplicaOutput>): void {
    for (const uncaught of this.#state.actors.takeUncaught())
      outputs.push({ _tag: "Report", event: { event: "actor-threw", ...uncaught } })
  }

  #stepReadingAhead(
    { record, search }: Phase & { readonly _tag: "ReadingAhead" },
    input: ReplicaInput,
    outputs: Array<ReplicaOutput>,
  ): void {
    if (input._tag === "Entries") search?.read(input.entries)
    else if (input._tag !== "Tick") return this.#stepFollowing(input, outputs)
    else {
      search?.tick()
      this.#verdicts.tick()
      this.#sendToPeers(this.#peers.tick(this.#cursor.seq, this.#cursor.chain), outputs)
    }
    if (search === undefined || !(search.hasReadAll || search.hasGap)) return
    if (record === undefined) return this.#endSearch(search, outputs)
    // The call may be stuck only because this replica has finished an earlier one that the others have skipped.
    const unreflected = this.#state.findUnreflected(search.ahead.tally.state)
    if (unreflected !== undefined) return this.#undo(unreflected, outputs)
    if (this.#verdicts.awaitVerdict(record, search.ahead, outputs)) return this.#endSearch(search, outputs)
    // A takeover discards the checkpoints that the previous build has taken after the one that it starts from.
    const needed = Math.max(record.seq, this.#options.takesOverAt ?? 0)
    if (search.isOvertaken(needed)) return this.#awaitTransfer(needed + 1, outputs)
    if (search.hasGap) return this.#stopAt(record, outputs)
    if (this.#voter.mayVote) this.#verdicts.claimFinished(search.ahead.tally, record, outputs)
  }

  /** Reconnects to the log, in order to read from the entry of the record without executing it. */
  #stopAt(record: StuckRecord, outputs: Array<ReplicaOutput>): void {
    this.#enter({ _tag: "ReadingAhead", record, search: undefined })
    outputs.push({ _tag: "Reattach" })
  }

  #endSearch(search: VerdictSearch, outputs: Array<ReplicaOutput>): void {
    const { delivered } = search
    this.#verdicts.learn(search, this.#cursor.seq)
    this.#persists.neededSeq ??= search.takeoverSeq
    this.#enter({ _tag: "Following" })
    if (delivered === undefined) outputs.push({ _tag: "Reattach" })
    else this.#stepFollowing({ _tag: "Entries", entries: delivered }, outputs)
  }

  #reportDispute(outputs: Array<ReplicaOutput>): void {
    const seq = this.#hasReadAll ? this.#checkpoints.disputed : undefined
    if (seq !== undefined && !this.#isDisputeReported)
      outputs.push({ _tag: "Report", event: { event: "state-disputed", seq } })
    this.#isDisputeReported = seq !== undefined
  }

  #reportWaitReason(outputs: Array<ReplicaOutput>): void {
    // The active build in the restored checkpoint may be long outdated.
    const { unrecorded, cutover, code } = this.#state
    const turn = this.#hasReadAll
      ? (unrecorded.waitReason ?? cutover.waitReason ?? code.waitReason)
      : undefined
    const fetching = this.#phase._tag === "Transferring" ? this.#phase.transfer.waitReason : undefined
    const record = this.#phase._tag === "ReadingAhead" ? this.#phase.record : undefined
    const waits =
      this.#state.schema.waitReason ??
      turn ??
      fetching ??
      (record && waitReasonOf(record)) ??
      this.#cursor.waitReason ??
      this.#held.waitReasonAt(this.#nowMs)
    if (waits !== undefined && waits !== this.#reportedWaitReason && !this.#hasEnded)
      outputs.push({ _tag: "Report", event: { event: "waits", detail: waits } })
    this.#reportedWaitReason = waits
  }

  #attach(log: LogConnectedInput, outputs: Array<ReplicaOutput>): void {
    if (log.logId !== this.#options.logId)
      return this.#halt(
        outputs,
        "log-recreated",
        `the log was deleted and recreated: the log in NATS has id ${log.logId}, but this replica's data belongs to the log with id ${this.#options.logId}`,
      )
    this.#held.clear()
    // `LogShortcut` has given up.
    if (this.#beforeShortcut !== undefined && log.isShortened !== true) this.#enter(this.#beforeShortcut)
    this.#beforeShortcut = log.isShortened === true ? (this.#beforeShortcut ?? this.#phase) : undefined
    const phase = this.#phase
    if (log.firstSeq > Math.max(1, this.#cursor.seq) || "from" in phase)
      return this.#catchUpFromPeers(log, outputs)
    if (this.#toPersist !== undefined) this.#persists.addFirst(this.#toPersist, outputs)
    this.#toPersist = undefined
    const replays = this.#replayUntil === undefined && log.lastSeq > this.#cursor.seq && this.#state.executes
    if (phase._tag === "ReadingAhead" || (replays && this.#options.watchdog !== undefined)) {
      const search = new VerdictSearch(this.#state, this.#holding, log)
      this.#enter({ _tag: "ReadingAhead", record: "record" in phase ? phase.record : undefined, search })
    }
    this.#replayUntil ??= this.#cursor.replayUntil(log)
    this.#cursor.attached(log, this.#nowMs)
  }

  /** Starts a state transfer, because the log no longer reaches back. Halts if checkpoints are disabled. */
  #catchUpFromPeers(log: LogConnectedInput, outputs: Array<ReplicaOutput>): void {
    const { checkpointEveryBatches } = this.#options
    const phase = this.#phase
    const from = "from" in phase ? phase.from : 0
    const firstSeq = Math.max(log.firstSeq, from)
    if (checkpointEveryBatches === undefined)
      return this.#halt(
        outputs,
        "log-gap",
        `this replica cannot catch up: it needs log entries before entry ${firstSeq}, but those entries were deleted, and checkpoints are disabled`,
      )
    // The new voters may not have certified a checkpoint yet.
    const roster = this.#voter.predecessorIn(log, firstSeq)
    const transfer =
      phase._tag === "Transferring"
        ? phase.transfer
        : this.#beginTransfer({ from, searchFrom: firstSeq, roster })
    transfer.attached(firstSeq, log.roster ?? this.#voter.latest, log.rosterSince, roster)
    outputs.push(...transfer.tick())
  }

  /**
   * Starts a state transfer that searches the log for a checkpoint. With `due`, it fetches that checkpoint instead,
   * because this replica's build takes over from another.
   */
  #beginTransfer({
    from,
    searchFrom,
    roster = this.#voter.latest,
    due,
  }: {
    readonly from: number
    readonly searchFrom: number
    readonly roster?: Roster | undefined
    readonly due?: DueCheckpoint
  }): StateTransfer {
    const { replica, staged = [] } = this.#options
    const [holding, build] = [this.#holding, this.#state.schema]
    const transfer = new StateTransfer({
      from: searchFrom,
      replica,
      roster,
      holding,
      build,
      staged,
      due,
    })
    this.#enter({ _tag: "Transferring", from, transfer })
    return transfer
  }

  /** Reconnects to the log, in order to fetch a checkpoint at or after `from`. */
  #awaitTransfer(from: number, outputs: Array<ReplicaOutput>): void {
    this.#enter({ _tag: "AwaitingTransfer", from })
    outputs.push({ _tag: "Reattach" })
  }

  #stepTransfer(transfer: StateTransfer, input: ReplicaInput, outputs: Array<ReplicaOutput>): void {
    if (input._tag === "Entries") transfer.read(input.entries)
    else if (input._tag === "Answer") {
      const { staged, asks } = transfer.handleReply(input.from, input.answer)
      const { supersedes } = transfer
      if (staged !== undefined) outputs.push({ _tag: "Stage", bucket: staged, supersedes })
      outputs.push(...asks)
    } else if (input._tag === "Tick") {
      outputs.push(...transfer.tick())
      if (transfer.needsRoster()) outputs.push({ _tag: "Reattach" })
      if (transfer.outdated !== undefined) return this.#resumeFollowing(transfer.outdated, outputs)
      if (transfer.isFutile && this.#cursor.seq > 0) {
        this.#enter({ _tag: "Replaced", report: undefined })
        return void outputs.push({ _tag: "Reload", discardsUpTo: this.#cursor.seq })
      }
    } else if (input._tag === "Attached") this.#attach(input, outputs)
    const checkpoint = transfer.complete
    if (checkpoint === undefined || this.#hasEnded) return
    this.#enter({ _tag: "Replaced", report: undefined })
    const { takesOverAt } = transfer
    outputs.push({ _tag: "Install", checkpoint, ...(takesOverAt !== undefined && { takesOverAt }) })
  }

  /** Abandons a transfer that no peer serves, and reads on: the log may name a later checkpoint to fetch. */
  #resumeFollowing(missed: DueCheckpoint, outputs: Array<ReplicaOutput>): void {
    this.#cutover.missed(missed)
    this.#enter({ _tag: "Following" })
    this.#replayUntil = undefined
    outputs.push({ _tag: "Reattach" })
  }

  /** Handles a gap or inconsistency in the delivered log entries. */
  #handleDiscontinuity(why: "reattach" | LogViolation, outputs: Array<ReplicaOutput>): false {
    this.#held.clear()
    if (why === "reattach") outputs.push({ _tag: "Reattach" })
    else this.#handleViolation(outputs, why)
    return false
  }

  /** Executes the entry if it is the log's next one. Returns false if no further entry may be passed. */
  #follow(entry: Entry, outputs: Array<ReplicaOutput>): boolean {
    const isNext = entry.seq === this.#cursor.seq + 1 && this.#state.executes
    const record = isNext ? this.#verdicts.recordBefore(entry.seq, outputs) : undefined
    if (record !== undefined) {
      this.#stopAt(record, outputs)
      return false
    }
    this.#options.witness?.entryArrives(entry)
    const continuation = this.#cursor.follow(entry)
    if (continuation === "again") return true
    if (continuation !== "next") return this.#handleDiscontinuity(continuation, outputs)
    this.#peers.executed(entry.seq, this.#cursor.chain)
    if (this.#haltIfForked(outputs)) return false
    try {
      this.#execute(entry, outputs)
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
      this.#rejoin(outputs, "store-damaged", cause.message)
    }
    this.#rejoinIfDiverged(outputs)
    return this.#isIn("Following")
  }

  #rejoinIfDiverged(outputs: Array<ReplicaOutput>): void {
    if (this.#divergence !== undefined && this.#isBuildConfirmed && this.#isIn("Following"))
      this.#rejoin(outputs, "state-diverged", this.#divergence)
  }

  #sendToPeers(bytes: Uint8Array | undefined, outputs: Array<ReplicaOutput>): void {
    if (bytes !== undefined) outputs.push({ _tag: "SendToPeer", bytes })
  }

  #handlePeerReport(from: string, bytes: Uint8Array, outputs: Array<ReplicaOutput>): void {
    const answer = this.#peers.handleReport(from, bytes)
    if (answer === "malformed") this.#malformed++
    else this.#sendToPeers(answer, outputs)
    this.#haltIfForked(outputs)
  }

  #haltIfForked(outputs: Array<ReplicaOutput>): boolean {
    const verdict = this.#peers.verdict
    if (verdict === undefined) return false
    // With a quorum of one, both sides would discard their state on each other's report.
    if (this.#holding.votes === 1) this.#halt(outputs, "log-forked", verdict)
    else this.#rejoin(outputs, "log-forked", verdict)
    return true
  }

  #execute(entry: Entry, outputs: Array<ReplicaOutput>): void {
    const { seq } = entry
    const isReplaying = this.#isReplaying
    const applied = this.#state.apply(entry, isReplaying, outputs)
    this.#handleResult(applied.result, outputs)
    if (this.#earlyOpenings !== undefined && this.#hasReadAll) this.#voteOnEarlyOpenings(outputs)
    // The next entry may switch builds, which discards the withheld votes.
    if (applied.envelope?._tag === "Attestation" && this.#isBuildConfirmed) this.#sendReleased(outputs)
    if (!this.#state.executes || !this.#isIn("Following")) return
    if (this.#cutover.isMarked(seq)) this.#persist(this.#checkpoints.takeAtMark(isReplaying), outputs)
    else if (!this.#cutover.takesOver)
      this.#persist(this.#checkpoints.read(entry, applied, isReplaying), outputs)
    if (this.#checkpoints.markedAt !== seq) return
    this.#cutover.checkpointed()
    this.#state.code.checkpointed()
  }

  #handleResult(result: EntryResult, outputs: Array<ReplicaOutput>): void {
    switch (result._tag) {
      case "Answered":
        return this.#handleAnswer(result.client, result.answer, outputs)
      case "Attested":
        return this.#handleAttestationResult(this.#checkpoints.handleAttestation(result.attestation), outputs)
      case "Reconfigured":
        return this.#handleRoster(result.roster, outputs)
      case "Upgraded":
        return this.#handleUpgrade(result.build, outputs)
      case "RateLimitsSet":
        // Lockstep 0.0.2 may attest a checkpoint here, which must not be the only one at this position.
        if (!this.#cutover.takesOver) this.#persist(this.#checkpoints.takeNow(this.#isReplaying), outputs)
        return
      case "Skipped":
        return result.isReflected ? undefined : this.#undo(result.execution, outputs)
      case "Rejected":
        return void this.#malformed++
      case "CheckpointRequested":
      case "EarlyCheckpoint":
      case "Compacted": // both are for the checkpoint tracker
      case "Done":
    }
  }

  /** Returns to a state without the changes of a skipped execution, which this replica has finished. */
  #undo({ seq }: Execution, outputs: Array<ReplicaOutput>): void {
    // Any certified checkpoint will do, and the transfer reuses the rows that this replica has on disk.
    if (this.#checkpoints.lastSeq >= seq || this.#options.watchdog === undefined)
      return this.#awaitTransfer(0, outputs)
    this.#enter({ _tag: "Replaced", report: undefined })
    outputs.push({ _tag: "Reload" })
  }

  #handleAnswer(client: ClientId, answer: StoredBatchResult, outputs: Array<ReplicaOutput>): void {
    this.#options.witness?.answered(answer)
    // Entries that are executed again after a takeover have never been answered, so they get votes.
    if (!this.#isReplaying || this.#options.takesOverAt !== undefined) this.#reply(client, answer, outputs)
    else if (answer.session === answer.seq) this.#earlyOpenings?.set(client, answer)
  }

  #voteOnEarlyOpenings(outputs: Array<ReplicaOutput>): void {
    for (const [client, answer] of this.#earlyOpenings ?? []) this.#reply(client, answer, outputs)
    this.#earlyOpenings = undefined
  }

  #reply(client: ClientId, answer: StoredBatchResult, outputs: Array<ReplicaOutput>): void {
    if (this.#cutover.mayReply(client, answer, true)) this.#vote(client, answer, outputs, "designated")
  }

  /**
   * Whether this replica knows that it executed the log with the right build. False while an unread log entry
   * could still name another build. In that case the replica sends no votes, reports no checkpoint digests,
   * and does not act on a state mismatch with its peers.
   */
  get #isBuildConfirmed(): boolean {
    if (this.#cutover.isStated) return this.#hasReadAll && !this.#cutover.isFollowing
    if (this.#cutover.awaitsFirstBuild || this.#state.unrecorded.isAwaited) return false
    const { code, executes } = this.#state
    // A replica that has stopped at an upgrade has executed every entry under the agreement before it.
    if (code.isBinding && executes) return this.#hasReadAll && !code.isAwaited
    return this.#state.schema.schema.number > 0 || this.#cursor.seq >= (this.#replayUntil ?? 0)
  }

  /** Whether the replica has read all entries that were in the log when it first connected. */
  get #hasReadAll(): boolean {
    return this.#replayUntil !== undefined && this.#cursor.seq >= this.#replayUntil
  }

  get #isReplaying(): boolean {
    return this.#replayUntil !== undefined && this.#cursor.seq <= this.#replayUntil
  }

  #handleUpgrade(build: SchemaEntryResult, outputs: Array<ReplicaOutput>): void {
    if (build !== "goes-on" && this.#options.checkpointEveryBatches === undefined)
      return this.#halt(
        outputs,
        "wrong-build",
        `${this.#state.schema.waitReason}. This replica halted, because changing class versions requires checkpoints, and checkpoints are disabled`,
      )
    if (build === "wrong-past") return this.#awaitTransfer(this.#cursor.seq + 1, outputs)
    this.#persist(this.#checkpoints.takeNow(this.#isReplaying), outputs)
  }

  #handleRoster(roster: Roster, outputs: Array<ReplicaOutput>): void {
    this.#checkpoints.reconfigured()
    this.#peers.reconfigured()
    // Withheld results may be waiting for attestations that the old roster made.
    if (this.#cutover.isStated && !this.#isReplaying) this.#attest(this.#checkpoints.last(), outputs)
    // Voters' shard indexes may have changed, and an idle group would take no other checkpoint.
    if (this.#holding.coding !== undefined && this.#state.stoppedAt === undefined)
      this.#persist(this.#checkpoints.takeNow(this.#isReplaying), outputs)
    outputs.push({ _tag: "Report", event: { event: "membership", ...roster, role: this.#voter.role } })
  }

  #persist(complete: ReadonlyArray<CheckpointChanges>, outputs: Array<ReplicaOutput>): void {
    for (const changes of complete) {
      invariant(changes.seq <= this.#cursor.seq, "a checkpoint covers only entries that have been applied")
      this.#persists.add({ _tag: "Persist", changes, erased: this.#state.actors.erasures.take() }, outputs)
      this.#attest(this.#checkpoints.attestation(changes.seq), outputs)
    }
    if (complete.length > 0) this.#handleAttestationResult(this.#checkpoints.compare(), outputs)
    if (this.#checkpoints.needsContinue()) outputs.push({ _tag: "Continue" })
  }

  #attest(bytes: Uint8Array | undefined, outputs: Array<ReplicaOutput>): void {
    if (bytes !== undefined && this.#isBuildConfirmed && !this.#mustWithdraw)
      outputs.push({ _tag: "Append", bytes })
  }

  /**
   * Acts on the comparison of this replica's checkpoint digest with the digest that a quorum has reported in
   * the log. If the digests match, a replica on probation may vote again. If they differ, the mismatch is
   * recorded, and the replica later discards its state or halts.
   */
  #handleAttestationResult(
    { confirmed, diverged, truncatable }: AttestationComparison,
    outputs: Array<ReplicaOutput>,
  ): void {
    if (confirmed === true && this.#voter.endProbation()) outputs.push({ _tag: "Trusted" })
    if (diverged !== undefined) this.#divergence ??= diverged
    else if (truncatable !== undefined) outputs.push({ _tag: "Truncatable", below: truncatable })
  }

  /**
   * Handles a client's request to resend a vote. The replica builds the vote from the batch's cached result.
   * A large result is included in full only if the client asked for that; otherwise the vote carries its
   * digest.
   */
  #handleVoteRequest(bytes: Uint8Array, outputs: Array<ReplicaOutput>): void {
    const ask = unlessMalformed(() => decodeVoteRequest(bytes))
    if (ask === undefined) return void this.#malformed++
    const answer = this.#state.sessions.find(ask.client, ask.session, ask.number)
    if (answer !== undefined && this.#cutover.mayReply(ask.client, answer))
      this.#vote(ask.client, answer, outputs, ask.wants)
  }

  #vote(
    client: ClientId,
    answer: StoredBatchResult,
    outputs: Array<ReplicaOutput>,
    send: VotePayloadMode,
  ): void {
    invariant(answer.seq <= this.#cursor.seq, "a replica votes only on entries that it has executed")
    if (!this.#isBuildConfirmed || this.#mustWithdraw) return
    for (const bytes of this.#voter.vote(client, answer, send, this.#state.execution.spansOf(answer)))
      outputs.push({ _tag: "Send", to: client, bytes })
  }

  /**
   * Handles an inconsistent log by reconnecting to another NATS server. If that server's log is inconsistent
   * too, the replica halts, unless the problem is a gap that it can cover with a peer's checkpoint.
   */
  #handleViolation(outputs: Array<ReplicaOutput>, { reason, detail, goesOnAt }: LogViolation): void {
    const mayBeWhole = this.#cursor.suspect()
    if (mayBeWhole) outputs.push({ _tag: "Reattach", complaint: this.#report(reason, detail) })
    else if (goesOnAt === undefined || this.#options.checkpointEveryBatches === undefined)
      this.#halt(outputs, reason, detail)
    else this.#awaitTransfer(goesOnAt, outputs) // a replica that attests past the gap has executed the missing entries
  }

  /**
   * Handles a peer's progress report while this replica is halted. If f+1 voters advance past the entry at
   * which this replica halted, this replica discards its state and rejoins the group. Their progress proves
   * that the fault is local, because a bad entry would have halted those voters too.
   */
  #handleReportAfterHalt(
    report: HaltReport,
    from: string,
    bytes: Uint8Array,
    outputs: Array<ReplicaOutput>,
  ): void {
    if (report.reason === "log-recreated") return // the old log is gone
    if (this.#peers.handleReportAfterHalt(from, bytes, this.#cursor.seq))
      this.#rejoin(outputs, report.reason, report.detail)
  }

  /**
   * Discards the replica's state and rejoins the group on probation: the replica does not vote until peers
   * confirm its rebuilt state. A replica that has been on probation before halts instead, because a repeated
   * failure is unlikely to be transient.
   */
  #rejoin(outputs: Array<ReplicaOutput>, reason: HaltReport["reason"], detail: string): void {
    if (this.#voter.probation !== undefined) return this.#halt(outputs, reason, detail)
    this.#enter({ _tag: "Replaced", report: this.status.halted })
    outputs.push({ _tag: "Rejoin", report: this.#report(reason, detail) })
  }

  #halt(outputs: Array<ReplicaOutput>, reason: HaltReport["reason"], detail: string): void {
    if (this.#isIn("Halted")) return
    const report = this.#report(reason, detail)
    this.#enter({ _tag: "Halted", report })
    this.#sendToPeers(this.#peers.halted(report), outputs)
    outputs.push({ _tag: "Halt", report })
  }

  #report(reason: HaltReport["reason"], detail: string): HaltReport {
    return { reason, detail, applied: this.#cursor.seq, chain: this.#cursor.chain }
  }
}

function waitReasonOf(record: StuckRecord): string {
  const call = record.type === "" ? "a call" : `a call of ${record.type}.${record.member}`
  return `${call} at ${formatExecution(record)} has ${describeStuckCause(record.cause)}. This partition executes nothing until the voters agree to skip the call. If they cannot, \`lockstep status\` says why`
}
