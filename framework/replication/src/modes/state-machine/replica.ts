import { Actors } from "@lockstep/actor"
import {
  type Answer,
  type ClientId,
  type Digest,
  decodeAsk,
  differences,
  type Entry,
  type Envelope,
  Malformed,
  type Roster,
  type Schema,
  SessionTable,
} from "@lockstep/core"
import type { CheckpointChanges } from "../../protocol/checkpoint.ts"
import type { HaltReport } from "../../protocol/halt.ts"
import type { Attached } from "../../protocol/log.ts"
import type {
  Now,
  ReplicaInput,
  ReplicaOptions,
  ReplicaOutput,
  ReplicaProtocol,
} from "../../protocol/mode.ts"
import type { ReplicaStatus } from "../../protocol/status.ts"
import { authentic } from "../../replica/authentic.ts"
import { Build } from "./build.ts"
import { decodeHeader } from "./checkpoint.ts"
import { Checkpoints, type Heard, type Holding } from "./checkpoints.ts"
import { Execution } from "./execution.ts"
import { type Send, Voter } from "./voter.ts"
import { type Broken, Past } from "../../replica/past.ts"
import { Peers } from "./peers.ts"
import type { Statement } from "./stated-build.ts"
import { Transfer } from "./transfer.ts"
import { Turn } from "./turn.ts"

/**
 * Replica protocol of the state machine mode, for one partition: executes log entries and emits votes. Its
 * state depends only on the log. Two replicas that read the same log are equal, however the entries are timed
 * or chunked.
 */
export class StateMachineReplica implements ReplicaProtocol {
  readonly #options: ReplicaOptions
  readonly #voter: Voter
  readonly #build: Build
  /** Tracks whether this replica runs the active build. */
  readonly #turn: Turn
  readonly #actors: Actors
  readonly #sessions: SessionTable
  readonly #execution: Execution
  readonly #peers: Peers
  readonly #checkpoints: Checkpoints
  readonly #holding: Holding
  /**
   * Set if the local state must be replaced by a peer's checkpoint: the position from which to scan the log
   * for one.
   */
  #fetchFrom: number | undefined
  /** The last entry that this build executed, if an upgrade handed execution to another build there. */
  #stoppedAt: { readonly seq: number; readonly chain: Digest } | undefined
  #told: string | undefined
  /** The replica has caught up once, and resent the attestation that may be missing from the log. */
  #hasSpoken = false
  /** Set if f+1 other replicas attest a different state. Describes the mismatch. */
  #divergence: string | undefined
  /** The state transfer in progress, if any. */
  #transfer: Transfer | undefined
  /** Changes of the starting checkpoint that still have to be persisted. */
  #toKeep: CheckpointChanges | undefined
  /** This instance has emitted `Install` or `Rejoin`, and the shell will replace it. */
  #isDone = false
  readonly #past: Past
  /**
   * The end of the log when this replica first attached. Entries up to it are replayed without voting: others
   * have voted, or clients will request the votes.
   */
  #replayUntil: number | undefined
  #halted: HaltReport | undefined
  #malformed = 0
  /** The shell's monotonic clock at the last step. */
  #nowMs = 0

  constructor(options: ReplicaOptions, holding: Holding) {
    this.#options = options
    this.#holding = holding
    this.#voter = new Voter(options, holding.votes)
    this.#build = new Build(options.definitions)
    const { votes, coding } = holding
    this.#turn = new Turn(options, { votes, roster: options.roster, keepsCopies: coding === undefined })
    this.#peers = new Peers(options, this.#voter, this.#build, holding.votes)
    this.#actors = new Actors(options)
    this.#sessions = new SessionTable(options.sessionLimits)
    this.#past = new Past(options)
    const [log, past, actors, sessions] = [options.logId, this.#past, this.#actors, this.#sessions]
    const { observer, stopwatch, restore, shardOf } = options
    this.#execution = new Execution({ log, past, actors, sessions, observer, stopwatch })
    this.#checkpoints = new Checkpoints(options, holding, this.#voter, actors, sessions, () => ({
      ...this.#past.position,
      ...this.#build.stated,
      roster: this.#voter.roster,
      builds: this.#turn.encoded,
    }))
    const kept = restore?.header ?? shardOf
    if (kept === undefined) this.#toKeep = this.#checkpoints.none()
    const found = kept && decodeHeader(kept)
    // A checkpoint at position 0 has nothing to restore, but still keeps a different build from executing.
    if (found === undefined || (found.seq === 0 && this.#build.fits(found))) return
    this.#voter.held(found.roster)
    this.#turn.restore(found)
    if (this.#turn.isStated) this.#build.adopt(found)
    if (this.#turn.follows) {
      this.#past.restore(found)
      this.#voter.restore(found.roster)
      this.#peers.executed(found.seq, found.chain)
      return
    }
    const goesOn = this.#turn.isStated && (this.#turn.takesOver || this.#build.fits(found))
    const beginning = goesOn ? "goes-on" : this.#build.begin(found, restore === undefined ? "shard" : "whole")
    if (beginning === "fetches") {
      // This build can replay its own entries. Peers may not know this replica's checkpoint.
      this.#fetchFrom = (this.#build.fits(found) ? found.since : found.seq) + 1
      this.#voter.restore(found.roster)
    }
    if (restore === undefined || beginning === "fetches") return
    const header = this.#checkpoints.restore(restore)
    if (beginning === "stops") this.#stoppedAt = header
    this.#past.restore(header)
    this.#voter.restore(header.roster)
    this.#checkpoints.reconfigured()
    this.#peers.executed(header.seq, header.chain)
    this.#toKeep = this.#checkpoints.keep(restore)
  }

  get status(): ReplicaStatus {
    const { seq: applied, chain } = this.#stoppedAt ?? this.#past
    return {
      applied,
      chain,
      from: this.#transfer?.from ?? Math.max(1, this.#past.seq),
      caughtUp:
        this.#transfer === undefined &&
        this.#build.waits === undefined &&
        // A replica on probation announces no build, and no peer waits for it.
        (this.#turn.isReady || this.#voter.probation === "open") &&
        this.#replayUntil !== undefined &&
        this.#past.seq >= this.#replayUntil,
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
      waits: this.#told,
      build: this.#turn.status,
      mayLeave: this.#turn.mayLeave,
      repeated: this.#execution.repeated,
      malformed: this.#malformed,
      stateDigest: () => this.#actors.digest(),
    }
  }

  step(input: ReplicaInput, now?: Now): ReadonlyArray<ReplicaOutput> {
    this.#nowMs = now?.monotonicMs ?? this.#nowMs
    const outputs: Array<ReplicaOutput> = []
    if (this.#isDone) return outputs
    if (this.#halted !== undefined) {
      if (input._tag === "Peer") this.#hearAfterHalt(this.#halted, input.from, input.bytes, outputs)
      return outputs
    }
    if (this.#transfer !== undefined) this.#stepTransfer(this.#transfer, input, outputs)
    else if (input._tag === "Attached") this.#attach(input, outputs)
    else if (this.#fetchFrom === undefined) this.#stepOn(input, outputs)
    this.#tellWhyItWaits(outputs)
    if (this.#halted === undefined && !this.#isDone) this.#takePart(outputs)
    return outputs
  }

  /**
   * Advances the build cutover: releases held votes, announces this replica's build, and starts a state
   * transfer if that build takes over.
   */
  #takePart(outputs: Array<ReplicaOutput>): void {
    for (const { client, answer } of this.#turn.released()) this.#vote(client, answer, outputs, "designated")
    if (this.#transfer !== undefined || !this.#hasReadAll) return
    if (!this.#hasSpoken && this.#turn.isStated) this.#attest(this.#checkpoints.last(), outputs)
    this.#hasSpoken = true
    const mayTell = this.#voter.role !== "unlisted" && this.#voter.probation !== "open"
    const word = mayTell ? this.#turn.word(this.#past.seq) : undefined
    if (word !== undefined) outputs.push({ _tag: "Attest", bytes: word })
    const { due, waiver } = this.#turn
    if (waiver !== undefined) outputs.push({ _tag: "Waive", bytes: waiver })
    if (due === undefined) return
    this.#fetchFrom = due.certified.seq + 1
    this.#transfer = this.#newTransfer(this.#fetchFrom, due)
    outputs.push(...this.#transfer.tick())
  }

  #stepOn(input: ReplicaInput, outputs: Array<ReplicaOutput>): void {
    switch (input._tag) {
      case "Entries":
        for (const entry of input.entries) if (!this.#follow(entry, outputs)) break
        for (const uncaught of this.#actors.takeUncaught())
          outputs.push({ _tag: "Report", event: { event: "actor-threw", ...uncaught } })
        break
      case "Message":
        this.#answer(input.bytes, outputs)
        break
      case "Peer":
        this.#hear(input.from, input.bytes, outputs)
        break
      case "Continue":
        this.#keep(this.#checkpoints.proceed(), outputs)
        this.#rejoinIfDiverged(outputs)
        break
      case "Persisted":
        this.#attest(this.#checkpoints.persisted(input.seq), outputs)
        break
      case "Leave":
        this.#turn.leave()
        break
      case "Tick": {
        this.#turn.tick()
        const standing = this.#past.tick(this.#nowMs)
        if (standing !== "wait") this.#stay(standing, outputs)
        if (this.#halted !== undefined) return
        this.#tell(this.#peers.tick(this.status.applied, this.status.chain), outputs)
        this.#keep(this.#checkpoints.overdue(), outputs)
        this.#attest(this.#checkpoints.tick(), outputs)
        break
      }
      default: // attachment and transfer inputs are handled in step(); the rest belong to other modes
    }
  }

  #tellWhyItWaits(outputs: Array<ReplicaOutput>): void {
    // The active build in the restored checkpoint may be long outdated.
    const turn = this.#hasReadAll ? this.#turn.waits : undefined
    const waits = this.#build.waits ?? turn ?? this.#transfer?.waits
    if (waits !== undefined && waits !== this.#told && this.#halted === undefined && !this.#isDone)
      outputs.push({ _tag: "Report", event: { event: "waits", detail: waits } })
    this.#told = waits
  }

  #attach(log: Attached, outputs: Array<ReplicaOutput>): void {
    if (log.logId !== this.#options.logId)
      return this.#halt(
        outputs,
        "log-recreated",
        `the log was recreated: its id is ${log.logId}, but this replica has executed log ${this.#options.logId}`,
      )
    const isFetching = this.#transfer !== undefined || this.#fetchFrom !== undefined
    if (log.firstSeq > Math.max(1, this.#past.seq) || isFetching) return this.#catchUpFromPeers(log, outputs)
    if (this.#toKeep !== undefined) outputs.push({ _tag: "Persist", changes: this.#toKeep })
    this.#toKeep = undefined
    this.#replayUntil ??= this.#past.replayUntil(log)
    this.#past.attached(log, this.#nowMs)
  }

  /**
   * Starts a state transfer, because the log cannot be replayed from this replica's position. Halts if
   * checkpoints are disabled.
   */
  #catchUpFromPeers(log: Attached, outputs: Array<ReplicaOutput>): void {
    const { checkpointEveryBatches } = this.#options
    const firstSeq = Math.max(log.firstSeq, this.#fetchFrom ?? 0)
    if (checkpointEveryBatches === undefined)
      return this.#halt(
        outputs,
        "log-gap",
        `the log starts at entry ${firstSeq}, beyond this replica's position, and checkpoints are disabled, so it cannot catch up`,
      )
    const known = this.#voter.latest
    this.#transfer ??= this.#newTransfer(firstSeq)
    this.#transfer.attached(firstSeq, log.roster ?? known, log.rosterSince)
    outputs.push(...this.#transfer.tick())
  }

  /** `due` is the checkpoint to fetch if this replica's build is taking over. */
  #newTransfer(from: number, due?: Turn["due"]): Transfer {
    const { replica, staged = [] } = this.#options
    const [roster, holding, build] = [this.#voter.latest, this.#holding, this.#build]
    return new Transfer({ from, replica, roster, holding, build, staged, due })
  }

  /** Handles an input during a state transfer. The replica neither executes nor votes meanwhile. */
  #stepTransfer(transfer: Transfer, input: ReplicaInput, outputs: Array<ReplicaOutput>): void {
    if (input._tag === "Entries") transfer.read(input.entries)
    else if (input._tag === "Answer") {
      const { staged, asks } = transfer.answered(input.from, input.answer)
      if (staged !== undefined) outputs.push({ _tag: "Stage", bucket: staged })
      outputs.push(...asks)
    } else if (input._tag === "Tick") {
      outputs.push(...transfer.tick())
      if (transfer.needsRoster()) outputs.push({ _tag: "Reattach" })
      if (transfer.isOutdated) return this.#followAgain(outputs)
    } else if (input._tag === "Attached") this.#attach(input, outputs)
    const checkpoint = transfer.complete
    if (checkpoint === undefined) return
    this.#isDone = true
    const { takesOverAt } = transfer
    outputs.push({ _tag: "Install", checkpoint, ...(takesOverAt !== undefined && { takesOverAt }) })
  }

  /**
   * Abandons a transfer whose checkpoint no peer offers, and resumes reading the log, which may name a later
   * one.
   */
  #followAgain(outputs: Array<ReplicaOutput>): void {
    this.#transfer = this.#fetchFrom = this.#replayUntil = undefined
    outputs.push({ _tag: "Reattach" })
  }

  /** Handles a log that does not continue from the cursor: reattaches, or reports the violation. */
  #stay(why: "reattach" | Broken, outputs: Array<ReplicaOutput>): false {
    if (why === "reattach") outputs.push({ _tag: "Reattach" })
    else this.#complain(outputs, why)
    return false
  }

  /**
   * Executes the entry if it continues the log. Returns false if the following entries must not be processed.
   */
  #follow(entry: Entry, outputs: Array<ReplicaOutput>): boolean {
    const continuation = this.#past.follow(entry)
    if (continuation === "again") return true
    if (continuation !== "next") return this.#stay(continuation, outputs)
    this.#peers.executed(entry.seq, this.#past.chain)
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
    if (this.#divergence !== undefined && this.#isSure && this.#fetchFrom === undefined)
      this.#rejoin(outputs, "state-diverged", this.#divergence)
  }

  #tell(bytes: Uint8Array | undefined, outputs: Array<ReplicaOutput>): void {
    if (bytes !== undefined) outputs.push({ _tag: "Tell", bytes })
  }

  #hear(from: string, bytes: Uint8Array, outputs: Array<ReplicaOutput>): void {
    const answer = this.#peers.hear(from, bytes)
    if (answer === "malformed") this.#malformed++
    else this.#tell(answer, outputs)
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
    const envelope = authentic(entry)
    const { seq, source } = entry
    const news = this.#turn.read({ seq, source, timeNs: this.#past.timeNs }, envelope)
    if (news !== undefined) this.#succeed(news, outputs)
    this.#apply(envelope, source, outputs)
    if (this.#stoppedAt !== undefined || this.#fetchFrom !== undefined || this.#turn.follows) return
    if (this.#turn.isMarked(seq)) this.#keep(this.#checkpoints.marked(this.#isReplaying), outputs)
    else if (!this.#turn.takesOver)
      this.#keep(this.#checkpoints.read(entry, envelope, this.#isReplaying), outputs)
  }

  /**
   * Handles a change of the active build. The new build may start at an entry that this replica has already
   * executed.
   */
  #succeed(news: Statement, outputs: Array<ReplicaOutput>): void {
    this.#build.succeeded(news)
    if (this.#isReplaying) return
    const { build, since, before } = news
    const report = { build: build.digest, since, differences: before ? differences(before, build) : [] }
    outputs.push({ _tag: "Report", event: { event: "build", ...report } })
  }

  #apply(envelope: Envelope | undefined, source: string, outputs: Array<ReplicaOutput>): void {
    if (envelope === undefined || envelope._tag === "ModeEntry") return void this.#malformed++
    if (envelope._tag === "Reconfiguration") return this.#reconfigure(envelope.roster, source, outputs)
    // A replica whose build is inactive skips commands, but still tracks rosters and attestations.
    if (envelope._tag === "Runs" || envelope._tag === "Waiver") return // already handled by the cutover
    if (this.#stoppedAt !== undefined && envelope._tag !== "Attestation") return
    if (envelope._tag === "Upgrade") return this.#upgrade(envelope.schema, source, outputs)
    if (this.#turn.follows) return
    if (envelope._tag === "Attestation")
      return this.#turn.counts(envelope) ? this.#judge(this.#checkpoints.hear(envelope), outputs) : undefined
    // Entries re-executed after a takeover have never been answered, so they get votes.
    const isReplayed = this.#isReplaying && this.#options.takesOverAt === undefined
    const execution = this.#execution
    const answer =
      envelope._tag === "Opening"
        ? execution.open(envelope)
        : execution.admit(envelope, isReplayed, this.#turn.semantics)
    if (answer === undefined || isReplayed || !this.#turn.mayTell(envelope.client, answer, true)) return
    this.#vote(envelope.client, answer, outputs, "designated")
  }

  /**
   * Whether this build is known to be the right one for the entries executed. Until then, unread entries may
   * name another build, so the replica does not vote, attest or act on a divergence.
   */
  get #isSure(): boolean {
    if (this.#turn.isStated) return this.#hasReadAll && !this.#turn.follows
    return this.#build.schema.number > 0 || this.#past.seq >= (this.#replayUntil ?? 0)
  }

  /** Whether the replica has read the log up to where it ended at the first attachment. */
  get #hasReadAll(): boolean {
    return this.#replayUntil !== undefined && this.#past.seq >= this.#replayUntil
  }

  get #isReplaying(): boolean {
    return this.#replayUntil !== undefined && this.#past.seq <= this.#replayUntil
  }

  /** Applies an operator's schema entry, which sets the class versions for the entries after it. */
  #upgrade(schema: Schema, source: string, outputs: Array<ReplicaOutput>): void {
    const { seq, chain } = this.#past
    const effect = this.#build.follow(schema, { source, seq })
    if (effect === "ignored") return void this.#malformed++
    this.#turn.upgraded(schema)
    if (this.#turn.follows) return
    if (effect !== "goes-on" && this.#options.checkpointEveryBatches === undefined)
      return this.#halt(
        outputs,
        "wrong-build",
        `${this.#build.waits}. This replica halted, because a schema change needs checkpoints and they are disabled`,
      )
    if (effect === "wrong-past") {
      this.#fetchFrom = seq + 1
      return void outputs.push({ _tag: "Reattach" })
    }
    this.#keep(this.#checkpoints.stated(this.#isReplaying), outputs)
    if (effect === "stops") this.#stoppedAt = { seq, chain }
  }

  #reconfigure(roster: Roster, source: string, outputs: Array<ReplicaOutput>): void {
    // e.g. another operator's change came first
    if (!this.#voter.follow(roster, source)) return void this.#malformed++
    this.#turn.reconfigured(roster, this.#past.seq, this.#past.timeNs)
    this.#checkpoints.reconfigured()
    this.#peers.reconfigured()
    // Voters' shard indexes may have changed, and an idle group would take no other checkpoint.
    if (this.#holding.coding !== undefined && this.#stoppedAt === undefined)
      this.#keep(this.#checkpoints.stated(this.#isReplaying), outputs)
    outputs.push({ _tag: "Report", event: { event: "membership", ...roster, role: this.#voter.role } })
  }

  #keep(complete: ReadonlyArray<CheckpointChanges>, outputs: Array<ReplicaOutput>): void {
    for (const changes of complete) {
      outputs.push({ _tag: "Persist", changes })
      this.#attest(this.#checkpoints.attestation(changes.seq), outputs)
    }
    if (complete.length > 0) this.#judge(this.#checkpoints.compare(), outputs)
    if (this.#checkpoints.asks()) outputs.push({ _tag: "Continue" })
  }

  #attest(bytes: Uint8Array | undefined, outputs: Array<ReplicaOutput>): void {
    if (bytes !== undefined && this.#isSure) outputs.push({ _tag: "Attest", bytes })
  }

  /**
   * Acts on the attestations, which all replicas see at the same position. A replica that the quorum
   * contradicts must stop voting.
   */
  #judge({ confirmed, diverged, truncatable }: Heard, outputs: Array<ReplicaOutput>): void {
    if (confirmed === true && this.#voter.confirm()) outputs.push({ _tag: "Trusted" })
    if (diverged !== undefined) this.#divergence ??= diverged
    else if (truncatable !== undefined) outputs.push({ _tag: "Truncatable", below: truncatable })
  }

  /** Handles a client's request to resend a vote: sends the stored result, with its bytes if requested. */
  #answer(bytes: Uint8Array, outputs: Array<ReplicaOutput>): void {
    try {
      const ask = decodeAsk(bytes)
      const answer = this.#sessions.find(ask.client, ask.session, ask.number)
      if (answer !== undefined && this.#turn.mayTell(ask.client, answer))
        this.#vote(ask.client, answer, outputs, ask.wants)
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
      this.#malformed++
    }
  }

  #vote(client: ClientId, answer: Answer, outputs: Array<ReplicaOutput>, send: Send): void {
    if (!this.#isSure) return
    for (const bytes of this.#voter.vote(client, answer, send, this.#execution.spansOf(answer)))
      outputs.push({ _tag: "Send", to: client, bytes })
  }

  /**
   * Handles a log that is inconsistent on the current server. Tries another server first. If the log is
   * inconsistent there too, fetches a checkpoint past the gap if possible, or halts.
   */
  #complain(outputs: Array<ReplicaOutput>, { reason, detail, goesOnAt }: Broken): void {
    const mayBeWhole = this.#past.suspect()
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
   * Rejoins if f+1 voters advance past the entry at which this replica halted. That proves the fault is
   * local: they would have halted too on the same entries.
   */
  #hearAfterHalt(report: HaltReport, from: string, bytes: Uint8Array, outputs: Array<ReplicaOutput>): void {
    if (report.reason === "log-recreated") return // the old log is gone
    if (this.#peers.goOn(from, bytes, this.#past.seq)) this.#rejoin(outputs, report.reason, report.detail)
  }

  /**
   * Discards the state and rejoins on probation. A second failure halts the replica, as it is unlikely to be
   * transient.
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
    return { reason, detail, applied: this.#past.seq, chain: this.#past.chain }
  }
}
