import type { ActorTable } from "@lockstep/actor"
import {
  type StoredBatchResult,
  type ClientId,
  type Digest,
  digest,
  decodeVoteRequest,
  type Entry,
  type Envelope,
  Malformed,
  type RateLimitsEntry,
  type Roster,
  type Schema,
  type SessionTable,
  unlessMalformed,
} from "@lockstep/core"
import type { CheckpointChanges } from "../../protocol/checkpoint.ts"
import type { HaltReport } from "../../protocol/halt.ts"
import type { LogConnectedInput } from "../../protocol/log.ts"
import type { ClockReading, ReplicaInput, ReplicaOutput, ReplicaProtocol } from "../../protocol/mode.ts"
import type { ReplicaStatus } from "../../protocol/status.ts"
import { decodeAuthenticatedEnvelope } from "../../replica/authentic-envelope.ts"
import type { SchemaTracker } from "./schema-tracker.ts"
import type { StateMachineMessaging } from "./messaging.ts"
import { createReplicaParts, restoreReplica } from "./startup.ts"
import type { AttestationComparison, CheckpointPolicy, CheckpointTracker } from "./checkpoint-tracker.ts"
import type { BatchExecutor } from "./batch-executor.ts"
import type { VotePayloadMode, Voter } from "./voter.ts"
import type { LogCursor, LogViolation } from "../../replica/log-cursor.ts"
import type { PeerGossip } from "./peer-gossip.ts"
import type { BuildActivation } from "./active-build-tracker.ts"
import { isCompactionEntry } from "./compaction.ts"
import { isCheckpointRequest } from "./restore.ts"
import { StateTransfer } from "./state-transfer.ts"
import { buildEventOf } from "./build-event.ts"
import type { BuildCutover, DueCheckpoint } from "./build-cutover.ts"
import type { StateMachineReplicaOptions } from "./options.ts"

/**
 * Replica protocol of the state machine mode, for one partition. The replica executes log entries, and sends
 * each result to the client as a vote. The replica's state depends only on the content of the log, not on
 * when the entries arrive or how they are grouped for delivery.
 */
export class StateMachineReplica implements ReplicaProtocol {
  readonly #options: StateMachineReplicaOptions
  readonly #voter: Voter
  readonly #build: SchemaTracker
  /** Tracks whether this replica runs the active build. */
  readonly #cutover: BuildCutover
  readonly #actors: ActorTable
  readonly #sessions: SessionTable
  readonly #execution: BatchExecutor
  /** Undefined unless a class has `messaging: true`. */
  readonly #messaging: StateMachineMessaging | undefined
  readonly #peers: PeerGossip
  readonly #checkpoints: CheckpointTracker
  readonly #holding: CheckpointPolicy
  /** The log position from which to search for an attested checkpoint, if one is needed from a peer. */
  #fetchFrom: number | undefined
  /** The last executed entry, if a schema upgrade that requires another build has stopped the replica. */
  #stoppedAt: { readonly seq: number; readonly chain: Digest } | undefined
  #reportedWaitReason: string | undefined
  /** Whether the replica has resent its last checkpoint digest, which the log may have missed. */
  #hasAttestedAtStart = false
  /** Describes the mismatch if f+1 other replicas report a checkpoint digest that differs from ours. */
  #divergence: string | undefined
  /** The state transfer in progress, if any. */
  #transfer: StateTransfer | undefined
  /** The rows of the checkpoint that the replica starts from, if they still have to be written to disk. */
  #toPersist: CheckpointChanges | undefined
  /** Set after `Install` or `Rejoin`: the I/O layer then replaces this instance with a new one. */
  #isDone = false
  readonly #cursor: LogCursor
  /**
   * The position at which the log ended when this replica first connected to it. The replica replays the
   * entries up to this position without sending votes, because other replicas have already voted on those
   * entries. A client that still needs a vote requests it.
   */
  #replayUntil: number | undefined
  #halted: HaltReport | undefined
  #malformed = 0
  /** The monotonic time, in milliseconds, that was last passed to `step()`. */
  #nowMs = 0

  constructor(options: StateMachineReplicaOptions, holding: CheckpointPolicy) {
    this.#options = options
    this.#holding = holding
    const parts = createReplicaParts(options, holding)
    this.#voter = parts.voter
    this.#build = parts.schema
    this.#cutover = parts.cutover
    this.#peers = parts.peers
    this.#actors = parts.actors
    this.#sessions = parts.sessions
    this.#cursor = parts.cursor
    this.#messaging = parts.messaging
    this.#execution = parts.execution
    this.#checkpoints = parts.checkpoints
    const start = restoreReplica(options, parts)
    this.#fetchFrom = start.fetchFrom
    this.#stoppedAt = start.stoppedAt
    this.#toPersist = start.toPersist
  }

  get status(): ReplicaStatus {
    const { seq: applied, chain } = this.#stoppedAt ?? this.#cursor
    const [messaging, actors] = [this.#messaging, this.#actors]
    return {
      applied,
      chain,
      from: this.#transfer?.from ?? Math.max(1, this.#cursor.seq),
      caughtUp:
        this.#transfer === undefined &&
        this.#build.waitReason === undefined &&
        // A replica on probation announces no build, and no peer waits for it.
        (this.#cutover.isReadyAs(this.#voter.role) || this.#voter.probation === "open") &&
        this.#replayUntil !== undefined &&
        this.#cursor.seq >= this.#replayUntil,
      halted: this.#halted,
      actors: this.#actors.size,
      resident: this.#actors.resident,
      sessions: this.#sessions.size,
      executed: this.#execution.executed,
      stable: this.#checkpoints.stable,
      durable: this.#checkpoints.durable,
      roster: this.#voter.roster,
      role: this.#voter.role,
      onProbation: this.#voter.probation === "open",
      probation: this.#voter.probation,
      schema: this.#build.schema,
      waits: this.#reportedWaitReason,
      build: this.#cutover.status,
      mayLeave: this.#cutover.mayLeave,
      repeated: this.#execution.repeated,
      malformed: this.#malformed,
      rateLimits: this.#execution.limiter.status,
      messaging: messaging && (() => messaging.view),
      stored: () => actors,
      stateDigest: () => (messaging ? digest(actors.digest() + messaging.outbox.digest()) : actors.digest()),
    }
  }

  step(input: ReplicaInput, now?: ClockReading): ReadonlyArray<ReplicaOutput> {
    this.#nowMs = now?.monotonicMs ?? this.#nowMs
    if (now !== undefined) this.#messaging?.observeClock(now)
    const outputs: Array<ReplicaOutput> = []
    if (this.#isDone) return outputs
    if (this.#halted !== undefined) {
      if (input._tag === "Peer") this.#handleReportAfterHalt(this.#halted, input.from, input.bytes, outputs)
      return outputs
    }
    if (this.#transfer !== undefined) this.#stepTransfer(this.#transfer, input, outputs)
    else if (input._tag === "Attached") this.#attach(input, outputs)
    else if (this.#fetchFrom === undefined) this.#stepRunning(input, outputs)
    this.#reportWaitReason(outputs)
    if (this.#halted === undefined && !this.#isDone) this.#stepCutover(outputs)
    this.#messaging?.poll(this.#isExecuting ? this.#cutover.releasedUpTo : undefined, outputs)
    return outputs
  }

  /** Whether the replica has caught up, and executes new entries with the right build. */
  get #isExecuting(): boolean {
    const isStopped = (this.#halted ?? this.#transfer ?? this.#fetchFrom ?? this.#stoppedAt) !== undefined
    return !isStopped && !this.#isDone && this.#hasReadAll && this.#isBuildConfirmed
  }

  /**
   * Advances the switch between builds (code versions). Sends the withheld votes that may now be sent, and
   * announces this replica's build in the log. If the group has just activated this replica's build, starts
   * fetching the checkpoint to execute from.
   */
  #stepCutover(outputs: Array<ReplicaOutput>): void {
    this.#sendReleased(outputs)
    if (this.#transfer !== undefined || !this.#hasReadAll) return
    if (!this.#hasAttestedAtStart && this.#cutover.isStated) this.#attest(this.#checkpoints.last(), outputs)
    this.#hasAttestedAtStart = true
    const mayAnnounce = this.#voter.role !== "unlisted" && this.#voter.probation !== "open"
    const announcement = mayAnnounce ? this.#cutover.announcement(this.#cursor.seq) : undefined
    if (announcement !== undefined) outputs.push({ _tag: "Append", bytes: announcement })
    const [due, waiver] = [this.#cutover.dueAs(this.#voter.role), this.#cutover.waiver]
    if (waiver !== undefined) outputs.push({ _tag: "Waive", bytes: waiver })
    if (due === undefined) return
    this.#fetchFrom = due.certified.seq + 1
    this.#transfer = this.#newTransfer(this.#fetchFrom, due)
    outputs.push(...this.#transfer.tick())
  }

  #sendReleased(outputs: Array<ReplicaOutput>): void {
    for (const { client, answer } of this.#cutover.released())
      this.#vote(client, answer, outputs, "designated")
  }

  #stepRunning(input: ReplicaInput, outputs: Array<ReplicaOutput>): void {
    switch (input._tag) {
      case "Entries":
        for (const entry of input.entries) if (!this.#follow(entry, outputs)) break
        for (const uncaught of this.#actors.takeUncaught())
          outputs.push({ _tag: "Report", event: { event: "actor-threw", ...uncaught } })
        break
      case "Message":
        this.#handleVoteRequest(input.bytes, outputs)
        break
      case "Peer":
        this.#handlePeerReport(input.from, input.bytes, outputs)
        break
      case "Continue":
        this.#persist(this.#checkpoints.proceed(), outputs)
        this.#rejoinIfDiverged(outputs)
        break
      case "Persisted":
        this.#attest(this.#checkpoints.persisted(input.seq), outputs)
        break
      case "Checkpoint": // for a backup, a log entry requests the checkpoint instead
        if (input.reason === "log-lost" && this.#isBuildConfirmed && this.#stoppedAt === undefined)
          this.#persist(this.#checkpoints.takeNow(true), outputs)
        break
      case "Compact":
        return void outputs.push(...this.#checkpoints.compacted(input.id))
      case "Channel":
      case "PeerRosters":
      case "EffectEnded":
      case "Wake":
        if (this.#messaging?.handle(input) === false) this.#malformed++
        break
      case "Leave":
        this.#cutover.leave()
        break
      case "Tick": {
        this.#cutover.tick(this.#hasReadAll ? this.#cursor.timeNs : undefined)
        const standing = this.#cursor.tick(this.#nowMs)
        if (standing !== "wait") this.#handleDiscontinuity(standing, outputs)
        if (this.#halted !== undefined) return
        this.#sendToPeers(this.#peers.tick(this.status.applied, this.status.chain), outputs)
        this.#persist(this.#checkpoints.persistRetries(), outputs)
        this.#attest(this.#checkpoints.tick(), outputs)
        break
      }
      default: // attachment and transfer inputs are handled in step(); the rest belong to other modes
    }
  }

  #reportWaitReason(outputs: Array<ReplicaOutput>): void {
    // The active build in the restored checkpoint may be long outdated.
    const turn = this.#hasReadAll ? this.#cutover.waitReason : undefined
    const waits = this.#build.waitReason ?? turn ?? this.#transfer?.waitReason
    if (
      waits !== undefined &&
      waits !== this.#reportedWaitReason &&
      this.#halted === undefined &&
      !this.#isDone
    )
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
    const isFetching = this.#transfer !== undefined || this.#fetchFrom !== undefined
    if (log.firstSeq > Math.max(1, this.#cursor.seq) || isFetching)
      return this.#catchUpFromPeers(log, outputs)
    if (this.#toPersist !== undefined) outputs.push({ _tag: "Persist", changes: this.#toPersist })
    this.#toPersist = undefined
    this.#replayUntil ??= this.#cursor.replayUntil(log)
    this.#cursor.attached(log, this.#nowMs)
  }

  /** Starts a state transfer, because the log no longer reaches back. Halts if checkpoints are disabled. */
  #catchUpFromPeers(log: LogConnectedInput, outputs: Array<ReplicaOutput>): void {
    const { checkpointEveryBatches } = this.#options
    const firstSeq = Math.max(log.firstSeq, this.#fetchFrom ?? 0)
    if (checkpointEveryBatches === undefined)
      return this.#halt(
        outputs,
        "log-gap",
        `this replica cannot catch up: it needs log entries before entry ${firstSeq}, but those entries were deleted, and checkpoints are disabled`,
      )
    const known = this.#voter.latest
    this.#transfer ??= this.#newTransfer(firstSeq)
    this.#transfer.attached(firstSeq, log.roster ?? known, log.rosterSince)
    outputs.push(...this.#transfer.tick())
  }

  /**
   * Creates a state transfer that searches the log for a checkpoint, starting at position `from`. Pass `due`
   * to fetch one specific checkpoint instead, when this replica's build takes over from another build.
   */
  #newTransfer(from: number, due?: DueCheckpoint): StateTransfer {
    const { replica, staged = [] } = this.#options
    const [roster, holding, build] = [this.#voter.latest, this.#holding, this.#build]
    return new StateTransfer({ from, replica, roster, holding, build, staged, due })
  }

  /** Handles an input during a state transfer. The replica neither executes nor votes meanwhile. */
  #stepTransfer(transfer: StateTransfer, input: ReplicaInput, outputs: Array<ReplicaOutput>): void {
    if (input._tag === "Entries") transfer.read(input.entries)
    else if (input._tag === "Answer") {
      const { staged, asks } = transfer.handleReply(input.from, input.answer)
      if (staged !== undefined) outputs.push({ _tag: "Stage", bucket: staged })
      outputs.push(...asks)
    } else if (input._tag === "Tick") {
      outputs.push(...transfer.tick())
      if (transfer.needsRoster()) outputs.push({ _tag: "Reattach" })
      if (transfer.isOutdated) return this.#resumeFollowing(outputs)
    } else if (input._tag === "Attached") this.#attach(input, outputs)
    const checkpoint = transfer.complete
    if (checkpoint === undefined) return
    this.#isDone = true
    const { takesOverAt } = transfer
    outputs.push({ _tag: "Install", checkpoint, ...(takesOverAt !== undefined && { takesOverAt }) })
  }

  /** Abandons a transfer that no peer serves, and reads on: the log may name a later checkpoint to fetch. */
  #resumeFollowing(outputs: Array<ReplicaOutput>): void {
    this.#transfer = this.#fetchFrom = this.#replayUntil = undefined
    outputs.push({ _tag: "Reattach" })
  }

  /** Handles a gap or inconsistency in the delivered log entries. */
  #handleDiscontinuity(why: "reattach" | LogViolation, outputs: Array<ReplicaOutput>): false {
    if (why === "reattach") outputs.push({ _tag: "Reattach" })
    else this.#handleViolation(outputs, why)
    return false
  }

  /** Executes the entry if it is the log's next one. Returns false if no further entry may be passed. */
  #follow(entry: Entry, outputs: Array<ReplicaOutput>): boolean {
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
    return this.#halted === undefined && !this.#isDone && this.#fetchFrom === undefined
  }

  #rejoinIfDiverged(outputs: Array<ReplicaOutput>): void {
    if (this.#divergence !== undefined && this.#isBuildConfirmed && this.#fetchFrom === undefined)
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
    const envelope = decodeAuthenticatedEnvelope(entry)
    const { seq, source } = entry
    const change = this.#cutover.read({ seq, source, timeNs: this.#cursor.timeNs }, envelope)
    if (change !== undefined) this.#handleBuildChange(change, outputs)
    this.#apply(envelope, source, outputs)
    // The next entry may switch builds, which discards the withheld votes.
    if (envelope?._tag === "Attestation" && this.#isBuildConfirmed) this.#sendReleased(outputs)
    const messages = this.#messaging?.takeExecuted()
    if (this.#stoppedAt !== undefined || this.#fetchFrom !== undefined || this.#cutover.isFollowing) return
    if (this.#cutover.isMarked(seq)) this.#persist(this.#checkpoints.takeAtMark(this.#isReplaying), outputs)
    else if (!this.#cutover.takesOver)
      this.#persist(this.#checkpoints.read(entry, envelope, this.#isReplaying, messages), outputs)
    if (this.#checkpoints.markedAt === seq) this.#cutover.checkpointed()
  }

  /**
   * Handles the group's switch to another build (code version). The switch can be retroactive: the new build
   * may be responsible for entries that this replica has already executed.
   */
  #handleBuildChange(change: BuildActivation, outputs: Array<ReplicaOutput>): void {
    this.#build.handleBuildChange(change)
    if (!this.#isReplaying) outputs.push({ _tag: "Report", event: buildEventOf(change) })
  }

  #apply(envelope: Envelope | undefined, source: string, outputs: Array<ReplicaOutput>): void {
    if (isCheckpointRequest(envelope, source) || isCompactionEntry(envelope, source)) return // for the tracker
    if (envelope === undefined) return void this.#malformed++
    if (envelope._tag === "Reconfiguration") return this.#reconfigure(envelope.roster, source, outputs)
    // A replica whose build is inactive skips commands, but still tracks rosters and attestations.
    if (envelope._tag === "BuildAnnouncement" || envelope._tag === "AbandonBuild") return // already handled by the cutover
    if (this.#stoppedAt !== undefined && envelope._tag !== "Attestation") return
    if (envelope._tag === "Upgrade") return this.#upgrade(envelope.schema, source, outputs)
    if (this.#cutover.isFollowing) return
    if (envelope._tag === "RateLimits") return this.#setRateLimits(envelope, source, outputs)
    if (envelope._tag === "Attestation")
      return this.#cutover.counts(envelope)
        ? this.#handleAttestationResult(this.#checkpoints.handleAttestation(envelope), outputs)
        : undefined
    // Entries re-executed after a takeover have never been answered, so they get votes.
    const isReplayed = this.#isReplaying && this.#options.takesOverAt === undefined
    if (envelope._tag === "ModeSpecificEntry") {
      if (this.#messaging?.applyEntry({ envelope, source, isReplayed }, outputs) !== true) this.#malformed++
      return
    }
    const [execution, messaging] = [this.#execution, envelope._tag === "Batch" ? this.#messaging : undefined]
    messaging?.beginEntry(isReplayed)
    const answer =
      envelope._tag === "Opening"
        ? execution.open(envelope)
        : execution.admit(envelope, isReplayed, this.#cutover.semantics)
    messaging?.endEntry(isReplayed, outputs)
    if (answer !== undefined) this.#options.witness?.answered(answer)
    if (answer === undefined || isReplayed || !this.#cutover.mayReply(envelope.client, answer, true)) return
    this.#vote(envelope.client, answer, outputs, "designated")
  }

  /**
   * Whether this replica knows that it executed the log with the right build (code version). False while an
   * unread log entry could still name another build. In that case the replica sends no votes, reports no
   * checkpoint digests, and does not act on a state mismatch with its peers.
   */
  get #isBuildConfirmed(): boolean {
    if (this.#cutover.isStated) return this.#hasReadAll && !this.#cutover.isFollowing
    return this.#build.schema.number > 0 || this.#cursor.seq >= (this.#replayUntil ?? 0)
  }

  /** Whether the replica has read all entries that were in the log when it first connected. */
  get #hasReadAll(): boolean {
    return this.#replayUntil !== undefined && this.#cursor.seq >= this.#replayUntil
  }

  get #isReplaying(): boolean {
    return this.#replayUntil !== undefined && this.#cursor.seq <= this.#replayUntil
  }

  /** Applies an operator's schema entry, which sets the class versions for the entries after it. */
  #upgrade(schema: Schema, source: string, outputs: Array<ReplicaOutput>): void {
    const { seq, chain } = this.#cursor
    const effect = this.#build.follow(schema, { source, seq })
    if (effect === "ignored") return void this.#malformed++
    this.#cutover.upgraded(schema)
    if (this.#cutover.isFollowing) return
    if (effect !== "goes-on" && this.#options.checkpointEveryBatches === undefined)
      return this.#halt(
        outputs,
        "wrong-build",
        `${this.#build.waitReason}. This replica halted, because changing class versions requires checkpoints, and checkpoints are disabled`,
      )
    if (effect === "wrong-past") {
      this.#fetchFrom = seq + 1
      return void outputs.push({ _tag: "Reattach" })
    }
    this.#persist(this.#checkpoints.takeNow(this.#isReplaying), outputs)
    if (effect === "stops") this.#stoppedAt = { seq, chain }
  }

  #setRateLimits(entry: RateLimitsEntry, source: string, outputs: Array<ReplicaOutput>): void {
    if (!this.#execution.setRateLimits(entry, source, this.#build.schema)) return void this.#malformed++
    // An earlier release may attest a checkpoint here, which must not be the only one at this position.
    if (!this.#cutover.takesOver) this.#persist(this.#checkpoints.takeNow(this.#isReplaying), outputs)
  }

  #reconfigure(roster: Roster, source: string, outputs: Array<ReplicaOutput>): void {
    // e.g. another operator's change came first
    if (!this.#voter.follow(roster, source)) return void this.#malformed++
    this.#cutover.reconfigured(roster, this.#cursor.seq, this.#cursor.timeNs)
    this.#checkpoints.reconfigured()
    this.#peers.reconfigured()
    this.#messaging?.outbox.reconfigured()
    // Withheld results may be waiting for attestations that the old roster made.
    if (this.#cutover.isStated && !this.#isReplaying) this.#attest(this.#checkpoints.last(), outputs)
    // Voters' shard indexes may have changed, and an idle group would take no other checkpoint.
    if (this.#holding.coding !== undefined && this.#stoppedAt === undefined)
      this.#persist(this.#checkpoints.takeNow(this.#isReplaying), outputs)
    outputs.push({ _tag: "Report", event: { event: "membership", ...roster, role: this.#voter.role } })
  }

  #persist(complete: ReadonlyArray<CheckpointChanges>, outputs: Array<ReplicaOutput>): void {
    for (const changes of complete) {
      outputs.push({ _tag: "Persist", changes })
      this.#attest(this.#checkpoints.attestation(changes.seq), outputs)
    }
    if (complete.length > 0) this.#handleAttestationResult(this.#checkpoints.compare(), outputs)
    if (this.#checkpoints.needsContinue()) outputs.push({ _tag: "Continue" })
  }

  #attest(bytes: Uint8Array | undefined, outputs: Array<ReplicaOutput>): void {
    if (bytes !== undefined && this.#isBuildConfirmed) outputs.push({ _tag: "Append", bytes })
  }

  /**
   * Acts on the comparison of this replica's checkpoint digest with the digest that a quorum has reported in
   * the log. If the digests match, a replica on probation (barred from voting after a fault) may vote again.
   * If they differ, the mismatch is recorded, and the replica later discards its state or halts.
   */
  #handleAttestationResult(
    { confirmed, diverged, truncatable }: AttestationComparison,
    outputs: Array<ReplicaOutput>,
  ): void {
    if (confirmed === true && this.#voter.confirm()) outputs.push({ _tag: "Trusted" })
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
    const answer = this.#sessions.find(ask.client, ask.session, ask.number)
    if (answer !== undefined && this.#cutover.mayReply(ask.client, answer))
      this.#vote(ask.client, answer, outputs, ask.wants)
  }

  #vote(
    client: ClientId,
    answer: StoredBatchResult,
    outputs: Array<ReplicaOutput>,
    send: VotePayloadMode,
  ): void {
    if (!this.#isBuildConfirmed) return
    for (const bytes of this.#voter.vote(client, answer, send, this.#execution.spansOf(answer)))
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
    else {
      // A replica that attests a checkpoint past the gap has executed the missing entries.
      this.#fetchFrom = goesOnAt
      outputs.push({ _tag: "Reattach" })
    }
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
    this.#isDone = true
    outputs.push({ _tag: "Rejoin", report: this.#report(reason, detail) })
  }

  #halt(outputs: Array<ReplicaOutput>, reason: HaltReport["reason"], detail: string): void {
    if (this.#halted !== undefined) return
    this.#halted = this.#report(reason, detail)
    outputs.push({ _tag: "Halt", report: this.#halted })
  }

  #report(reason: HaltReport["reason"], detail: string): HaltReport {
    return { reason, detail, applied: this.#cursor.seq, chain: this.#cursor.chain }
  }
}
