import type { ActorTable, PartitionFacts } from "@lockstep/actor"
import { type Digest, OPERATOR_SOURCE, withoutErrorMark } from "@lockstep/core"
import { deadLetterEventsOf } from "../../messaging/dead-letter-event.ts"
import { Relay } from "../../messaging/delivery/relay.ts"
import {
  encodeMessagingEntry,
  isNewInRules4,
  itemsOf,
  type MessagingEntry,
  type MessagingItem,
} from "../../outbox/entry.ts"
import { TransactionalOutbox } from "../../outbox/outbox.ts"
import type { MessagingInput } from "../../protocol/messaging.ts"
import type { ClockReading, ReplicaOutput } from "../../protocol/mode.ts"
import type { MessagingView } from "../../protocol/status.ts"
import type { LogCursor } from "../../replica/log-cursor.ts"
import { Bundler } from "./bundler.ts"
import type { EntryBudget, EntryStage } from "./entry-budget.ts"
import { type MessageEntry, MessageExecutor } from "./message-executor.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import { EffectScheduler } from "../../messaging/workflow/effect-scheduler.ts"
import { WorkflowEngine } from "../../messaging/workflow/workflow-engine.ts"
import type { PartitionSecret } from "./secret.ts"
import { TickScheduler } from "./tick-scheduler.ts"
import type { Voter } from "./voter.ts"
import { type ExecutionGate } from "./execution-gate.ts"

/** A longer wait needs no `Wake` output, because a `Tick` input comes first. */
const WAKE_MS_MAX = 750

/** The parts of a replica that messaging works with. */
interface ReplicaParts {
  readonly actors: ActorTable
  readonly cursor: LogCursor
  readonly voter: Voter
  readonly gate: ExecutionGate
  readonly budget: EntryBudget
  readonly facts: PartitionFacts
  readonly secret: PartitionSecret
  /** Returns the version of the execution rules at the cursor. */
  semantics(): number
  /** Returns the digest of the active build at the cursor, if the log names one. */
  activeBuild(): Digest | undefined
}

/**
 * Messages, timers and events at a state machine replica. The outbox changes only at batches and at messaging
 * entries, which are the entries that a switch of builds treats as calls.
 */
export class StateMachineMessaging {
  readonly outbox: TransactionalOutbox
  readonly #options: StateMachineReplicaOptions
  readonly #parts: ReplicaParts
  readonly #relay: Relay
  readonly #executor: MessageExecutor
  readonly #workflows: WorkflowEngine
  readonly #effects: EffectScheduler
  readonly #ticks = new TickScheduler()
  readonly #bundler = new Bundler()
  #entry: MessageEntry
  #executed = 0
  #executedInEntry = 0
  #committed: number | undefined
  #polledSeq = 0
  #nowMs = 0
  /** The monotonic time of the `Wake` input that the shell will send. */
  #wakeAtMs = Number.NEGATIVE_INFINITY

  constructor(options: StateMachineReplicaOptions, parts: ReplicaParts) {
    const { partitions = 1, logId: log } = options
    this.#options = options
    this.#parts = parts
    this.outbox = new TransactionalOutbox({
      ...options,
      partitions,
      quorum: parts.voter.quorum,
      semantics: () => parts.semantics(),
      activeBuild: () => parts.activeBuild(),
      replicatedQuarantine: () => parts.gate.quarantine,
    })
    this.#relay = new Relay(this.outbox, options.replica)
    const [{ outbox }, { actors, voter, gate, facts }] = [this, parts]
    this.#workflows = new WorkflowEngine({
      ...options,
      outbox,
      actors,
      gate,
      secret: () => parts.secret.value,
      voters: () => voter.roster.voters,
    })
    this.#effects = new EffectScheduler(outbox.runs, options, options.replica, options.watchdog?.reads)
    this.#executor = new MessageExecutor({ actors, outbox, gate, facts, workflows: this.#workflows })
    this.#entry = { log, seq: 0, nowMs: 0, semantics: 0, observer: undefined, stopwatch: undefined }
  }

  get view(): MessagingView {
    // Attestations follow the last step, and a checkpoint that commits the step does not cover them.
    const position = this.#entry.seq
    return {
      outbox: this.outbox,
      relay: this.#relay,
      position,
      committed: this.#committed && Math.min(this.#committed, position),
      executed: this.#executed,
    }
  }

  /** Notes that the outbox was loaded from the checkpoint at the cursor, which may not be committed yet. */
  restored(): void {
    this.#entry = { ...this.#entry, seq: this.#parts.cursor.seq }
  }

  /** Returns the number of messages that have executed since the last call. */
  takeExecuted(): number {
    const count = this.#executedInEntry
    this.#executedInEntry = 0
    return count
  }

  observeClock(now: ClockReading): void {
    this.#nowMs = now.monotonicMs
    this.#ticks.observeClock(now)
  }

  /** Returns false if the input is malformed. */
  handle(input: MessagingInput): boolean {
    if (input._tag === "EffectEnded" || input._tag === "EffectsClosed") {
      if (input._tag === "EffectsClosed") this.#effects.close()
      else if (this.outbox.rules.detailsEffectErrors) this.#effects.handle(input)
      else this.#effects.handle({ ...input, outcome: withoutErrorMark(input.outcome), exception: undefined })
      return true
    }
    // Only a poll discards copies, so a replica that may not vote must not collect any.
    if (input._tag === "Wake" || (input._tag === "Channel" && this.#committed === undefined)) return true
    return this.#relay.handle(input)
  }

  /** Starts the entry at the cursor: fires the due timers, before the entry's own work. */
  beginEntry(isReplayed: boolean, isOwnTick = false): void {
    const { seq, timeNs } = this.#parts.cursor
    const nowMs = Number(timeNs / 1_000_000n)
    const { observer, stopwatch } = isReplayed ? NOT_OBSERVED : this.#options
    this.#entry = {
      log: this.#entry.log,
      seq,
      nowMs,
      secret: this.#parts.secret.value,
      semantics: this.#parts.semantics(),
      observer,
      stopwatch,
    }
    this.#ticks.observeStep(nowMs, isOwnTick && !isReplayed)
    this.outbox.begin(nowMs)
    this.#workflows.begin(this.#entry)
    this.outbox.scheduler.fireDue()
    if (this.outbox.timers.firing > 0) this.#run("timers", Math.min(this.outbox.inboxSize, this.#perEntry))
  }

  /** Ends the entry: executes the messages that wait, and `received` more than the usual limit. */
  endEntry(isReplayed: boolean, outputs: Array<ReplicaOutput>, received = 0): void {
    this.#run("messages", this.#perEntry + received)
    const letters = this.outbox.seal()
    if (letters.length > 0 && !isReplayed)
      for (const event of deadLetterEventsOf(letters)) outputs.push({ _tag: "Report", event })
  }

  /** Executes a messaging entry. Returns false if it is malformed, or from neither a voter nor an operator. */
  applyEntry(
    logged: {
      readonly entry: MessagingEntry | undefined
      readonly source: string
      readonly isReplayed: boolean
    },
    outputs: Array<ReplicaOutput>,
  ): boolean {
    const { entry, source, isReplayed } = logged
    const voter = this.#parts.voter.roster.voters.find((name) => source === `replica.${name}`)
    if (entry === undefined || (voter === undefined && source !== OPERATOR_SOURCE)) return false
    const items = itemsOf(entry)
    if (items.some(({ _tag }) => _tag === "Results") && !this.outbox.supportsWorkflows) return false
    if (isNewInRules4(entry) && !this.outbox.rules.readsRules4Entries) return false
    const isOwn = voter === this.#options.replica
    if (isOwn) this.#bundler.observeEntry(entry, this.#nowMs)
    this.beginEntry(isReplayed, entry._tag === "Tick" && isOwn)
    let received = 0
    if (voter === undefined) this.outbox.operatorChanges.apply(entry)
    else
      for (const item of items) {
        received += this.outbox.applyVoterEntry(item, voter)
        if (item._tag !== "Results") continue
        this.#workflows.applyReports(voter, item.reports)
        if (isOwn) this.#effects.reportsApplied(item.reports)
      }
    this.endEntry(isReplayed, outputs, received)
    return true
  }

  /**
   * Sends and appends whatever is due. `committed` is the position up to which the replica may release results,
   * or undefined if it may release none.
   */
  poll(committed: number | undefined, outputs: Array<ReplicaOutput>): void {
    const { voter, cursor } = this.#parts
    if (cursor.seq !== this.#polledSeq) this.#ticks.observeEntry(Number(cursor.timeNs / 1_000_000n))
    this.#polledSeq = cursor.seq
    this.#committed = voter.mayVote ? committed : undefined
    if (this.#committed === undefined) return
    const rank = voter.roster.voters.indexOf(this.#options.replica)
    const [bundler, nowMs] = [this.#bundler, this.#nowMs]
    const host = {
      wakeSpare: rank < voter.quorum ? undefined : (afterMs: number) => this.#wake(afterMs, outputs),
      nowMs,
      epoch: voter.roster.epoch,
      position: this.#entry.seq,
      committed: this.#committed,
      latencyMs: bundler.latencyMs,
      emit: (output: ReplicaOutput) => void outputs.push(output),
      hasRoom: () => bundler.hasRoom(nowMs),
      propose: (item: MessagingItem) => bundler.add(item),
    }
    // Effects come first, because their claims have deadlines, and channels can fill a round.
    if (this.outbox.runs.size > 0) this.#effects.poll(host)
    this.#relay.poll(host)
    for (const bytes of bundler.takeRound(nowMs, { hasBundles: this.outbox.rules.readsRules4Entries }))
      outputs.push({ _tag: "Append", bytes })
    const { dueMs } = this.outbox
    if (dueMs === undefined) return
    const afterMs = this.#ticks.takeDelayMs(dueMs, rank)
    if (afterMs > 0) this.#wake(afterMs, outputs)
    else outputs.push({ _tag: "Append", bytes: encodeMessagingEntry({ _tag: "Tick" }) })
  }

  /** Makes sure that another input arrives within the delay. */
  #wake(afterMs: number, outputs: Array<ReplicaOutput>): void {
    const atMs = this.#nowMs + afterMs
    const isCovered = this.#wakeAtMs > this.#nowMs + 1 && this.#wakeAtMs <= atMs
    if (afterMs > WAKE_MS_MAX || isCovered) return
    this.#wakeAtMs = atMs
    outputs.push({ _tag: "Wake", afterMs })
  }

  get #perEntry(): number {
    return this.outbox.settings.limits.perEntry
  }

  #run(stage: EntryStage, countMax: number): void {
    const count = this.#executor.run(countMax, this.#entry, (done) => this.#parts.budget.allows(stage, done))
    this.#executed += count
    this.#executedInEntry += count
  }
}

const NOT_OBSERVED = { observer: undefined, stopwatch: undefined }
