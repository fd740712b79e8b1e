import {
  type ActorDefinition,
  type Action,
  bareTraceOf,
  eventTraceOf,
  handlerTraceOf,
  inheritedTraceOf,
  sentBytesOf,
  sentTraceOf,
  TRACEPARENT_LENGTH,
  isDeleting,
  type SendAction,
  type ActorMethod,
  workflowRulesOf,
} from "@lockstep/actor"
import { copyString, type Digest, digest, type ReplicaId, unlessMalformed, invariant } from "@lockstep/core"
import type { PartitionAddress } from "./address.ts"
import { readBatch, WINDOW_BYTES_MAX } from "./batch.ts"
import type { MessagingItem } from "./entry.ts"
import { type Message, sizeOfMessage } from "./message.ts"
import type { OutboxSettings } from "./settings.ts"
import { type Backlog, ROW_OVERHEAD_BYTES } from "./backlog.ts"
import type { EventLog } from "./event-log.ts"
import type { InboundChannels } from "./inbound-channels.ts"
import {
  type DeadLetter,
  type Delivery,
  receivedMessageOf,
  senderStepOf,
  type RecordedAttempts,
} from "./inbox.ts"
import type { OutboundChannels } from "./outbound-channels.ts"
import type { PauseLease } from "./pause-leases.ts"
import type { Routes } from "./routes.ts"
import type { OutboxRowChange, RowTable } from "./row-store.ts"
import {
  encodeTimerPayload,
  ownerOf,
  type Timers,
  isLongDelay,
  LONG_DELAY_MS,
  scheduledMsOf,
} from "./timers.ts"
import type { RunReview } from "./run-review.ts"
import { stablePartOf, withStableId } from "./stable-id.ts"
import type { Runs } from "./runs.ts"
import type { DeliveryResult, ActionOrigin, WorkflowHooks } from "./outbox-ports.ts"
import { type BacklogPolicy, type SendTerms, USUAL_TERMS } from "./backlog-policy.ts"
import { MessageRouter } from "./message-router.ts"
import { OperatorChanges } from "./operator-changes.ts"
import { OutboxRoom } from "./outbox-room.ts"
import { OutboxSplits } from "./outbox-splits.ts"
import { type OutboxOptions, OutboxState } from "./outbox-state.ts"
import type { OutboxRules } from "./earlier/rules.ts"
import { TimerScheduler } from "./timer-scheduler.ts"

export type { DeliveryResult, ActionOrigin }

// Replicas vote on the texts in this file, and store them. Change these texts only with `SEMANTICS_VERSION`.

/** Follows `undo/<group>/` in the id of a message that found no room. Every version retries such an id to its group. */
const EXCESS_TOKEN = "excess/"

/**
 * The transactional outbox of one partition: its messages, timers, events and dead letters. It is replicated
 * state, stored as rows beside those of the actors, and it changes in the same step as they do.
 *
 * A step is `begin()`, any number of changes, and `seal()`. The replication mode executes the handlers: it takes
 * them from `takeReady()`, and reports each to `complete()`.
 */
export class TransactionalOutbox {
  readonly address: PartitionAddress
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly backlog: Backlog
  readonly policy: BacklogPolicy
  readonly outbound: OutboundChannels
  readonly inbound: InboundChannels
  readonly timers: Timers
  readonly events: EventLog
  readonly runs: Runs
  readonly review: RunReview
  /** The attempts that primaries have recorded for waiting messages, by the number of the delivery. */
  readonly attempts: RowTable<number, RecordedAttempts>
  readonly router: MessageRouter
  readonly scheduler: TimerScheduler
  readonly splits: OutboxSplits
  readonly operatorChanges: OperatorChanges
  readonly room: OutboxRoom
  /** Counts the memory of all that commands have sent and emitted. Replicas agree on its growth. */
  sentBytes = 0
  /** Set in a mode that executes workflows. */
  workflows: WorkflowHooks | undefined
  readonly #state: OutboxState

  constructor(options: OutboxOptions) {
    const state = (this.#state = new OutboxState(options))
    this.address = state.address
    this.definitions = state.definitions
    this.backlog = state.backlog
    this.policy = state.policy
    this.outbound = state.outbound
    this.inbound = state.inbound
    this.timers = state.timers
    this.events = state.events
    this.runs = state.runs
    this.review = state.review
    this.attempts = state.attempts
    this.room = new OutboxRoom(state)
    this.router = new MessageRouter(state)
    this.scheduler = new TimerScheduler(state, this.router)
    this.splits = new OutboxSplits(state, this.router, this.scheduler)
    this.operatorChanges = new OperatorChanges(state, this.router, () => this.workflows)
  }

  /** The rules of the current or next step. */
  get rules(): OutboxRules {
    return this.#state.rules
  }

  get settings(): OutboxSettings {
    return this.#state.settings
  }

  /** The pauses of backups. Earlier execution rules have none. */
  get leases(): ReadonlyArray<PauseLease> {
    return this.#state.activeLeases
  }

  /** Whether an operator or a backup has paused the channels that end here. */
  get isPaused(): boolean {
    return this.#state.settings.isPaused || this.leases.length > 0
  }

  /** The time from which a step would trim events or end a lease. Infinity if none would. */
  get expiryDueMs(): number {
    return Math.min(this.events.trimDueMs(this.#state.settings.limits) ?? Infinity, this.#state.leaseDueMs)
  }

  /** Whether the rules of the current or next step take an operator's actions on runs. */
  get rescuesRuns(): boolean {
    return workflowRulesOf(this.#state.semantics).rescuesRuns
  }

  get routes(): Routes {
    return this.#state.routes
  }

  /** The number of messages that wait to be executed. */
  get inboxSize(): number {
    return this.#state.inbox.size
  }

  get deadLetterCount(): number {
    return this.#state.deadLetters.rows.size
  }

  /** The dead letters, in the order in which their messages arrived. */
  deadLetters(): Iterable<DeadLetter> {
    return this.#state.deadLetters.rows.values()
  }

  get supportsWorkflows(): boolean {
    return this.#state.supportsWorkflows
  }

  /** Whether an `Inbound` entry counts. */
  get acceptsBatches(): boolean {
    const isFull = this.rules.backlogDrains
      ? this.backlog.waitingBytes >= this.#state.settings.limits.partitionBacklogBytes
      : this.policy.isStopped
    return !this.isPaused && !isFull && this.#state.receivedBytes < WINDOW_BYTES_MAX
  }

  /** The time from which a step would have work to do. 0 if messages wait, and undefined if nothing does. */
  get dueMs(): number | undefined {
    if (this.policy.isStopped) return undefined
    if (this.review.isDue || this.splits.mayRelease) return 0
    const { waiting, nowMs } = this.#state
    if (waiting.first(nowMs, ({ message }) => !this.policy.isHeld(message.type)) !== undefined) return 0
    const timer = this.timers.nextOf((type) => this.scheduler.roomOf(type) > 0)
    const dueMs = Math.min(
      timer?.dueMs ?? Infinity,
      this.expiryDueMs,
      this.runs.dueMs ?? Infinity,
      waiting.deferred.dueMs,
    )
    return dueMs === Infinity ? undefined : dueMs
  }

  /** Returns the reason to refuse clients' commands for a class, or undefined if they may execute. */
  overloadOf({ type, messaging }: ActorDefinition): string | undefined {
    const { classBacklogBytes } = this.#state.settings.limits
    if (!messaging || this.backlog.bytesOf(type) < classBacklogBytes) return undefined
    if (!this.rules.backlogDrains && this.backlog.encoded.bytesOf(type) < classBacklogBytes) return undefined
    return `the undelivered messages and dead letters of ${type} have reached the limit of ${classBacklogBytes} bytes`
  }

  /** Returns the reason to refuse a call that would start a run, whether a client or a message makes it. */
  runLimitOf({ type }: ActorDefinition, { workflow }: ActorMethod): string | undefined {
    const { limits } = this.#state.settings
    if (workflow === undefined || !this.rules.backlogDrains) return undefined
    const limit = `the limit of ${limits.partitionBacklogBytes} bytes (partitionBacklogBytes), so no run of ${type} can start`
    if (this.runs.sizes.isOverflowing(type, limits))
      return `the open runs of this partition have reached ${limit} until some have ended (\`lockstep runs\` lists them)`
    // The steps of a run are never turned away, so a run that starts runs must stop here.
    return this.backlog.isOverflowing(type, limits) ? `the backlog has reached ${limit}` : undefined
  }

  /** Returns the names of an actor's recurring timers. A caller may cancel them in spite of `overloadOf`. */
  recurringTimersOf(actor: Pick<ActionOrigin, "type" | "key">): ReadonlyArray<string> {
    if (!this.rules.backlogDrains) return NONE
    return this.timers.ownedBy(ownerOf(actor)).flatMap(({ name, everyMs }) => (everyMs > 0 ? name : NONE))
  }

  /** Starts a step at the given time. */
  begin(nowMs: number): void {
    this.#state.nowMs = Math.floor(nowMs)
    this.#state.isInStep = true
    if (this.splits.mayRelease) this.splits.releaseHeld()
  }

  /** Ends a step. Returns the dead letters that it has made. */
  seal(): ReadonlyArray<DeadLetter> {
    const { nowMs, leases, settings, counter, counterRow } = this.#state
    this.#state.isInStep = false
    if (this.#state.leaseDueMs <= nowMs) leases.expire(nowMs)
    this.outbound.seal(nowMs)
    this.events.seal(nowMs, settings.limits)
    if (counter !== (counterRow.get("") ?? 0)) counterRow.set("", counter)
    return this.#state.deadLetters.seal(nowMs)
  }

  /** Applies the actions of a command whose changes are kept. Call it also if there are none. */
  record(command: ActionOrigin, actions: ReadonlyArray<Action>, terms = USUAL_TERMS): void {
    this.sentBytes += sentBytesOf(actions, ROW_OVERHEAD_BYTES)
    this.#record(actions.length > 0 ? this.#withStoredTrace(command) : command, actions, terms, { count: 0 })
  }

  /** `sent` counts the messages of all commands of a transaction, so that no two get the same stable id. */
  #record(
    origin: ActionOrigin,
    actions: ReadonlyArray<Action>,
    terms: SendTerms,
    sent: { count: number },
  ): void {
    const { type, key, trace = "" } = origin
    for (const action of actions) {
      if (action._tag === "Send") this.#send(origin, action, terms, sent.count++)
      else if (action._tag === "Called")
        this.#record({ ...origin, type: action.type, key: action.key }, action.actions, terms, sent)
      else if (action._tag === "Cancel")
        this.scheduler.cancel(this.timers.named(ownerOf(origin), action.name))
      else if (action._tag === "Emit")
        this.events.push({ type, key, event: action.event, trace: eventTraceOf(trace) })
      else if (action._tag === "Start" && this.#state.features.get("workflows") !== true)
        this.#state.features.set("workflows", true)
    }
    if (isDeleting(actions))
      for (const timer of this.timers.ownedBy(ownerOf(origin))) this.scheduler.cancel(timer)
    else this.scheduler.renewExpiry(origin)
    if (actions.length > 0 || this.runs.hasOpen(origin)) this.workflows?.afterCommand(origin, actions)
  }

  /** Iterates over all messages that wait, in order, including those that are added meanwhile. */
  waiting(): Iterable<Delivery> {
    return this.#state.inbox.values()
  }

  /**
   * Iterates over the next `countMax` messages, including those that are added meanwhile. Each must be completed
   * before the next. After them, each class gets up to `countMax` turns in all for the messages that had waited
   * before, so a long queue for one class delays no other.
   *
   * A message waits for the next step if a chain has brought it back to a handler that has just run. Callers thus get
   * their turns between the parts of a long job.
   */
  *takeReady(countMax: number): Generator<Delivery> {
    if (this.#state.inbox.size === 0) return
    const [lastWaiting, turns] = [
      this.rules.backlogDrains ? this.#state.counter : 0,
      new Map<string, number>(),
    ]
    /** For each handler that has sent something, the last number before it has run. */
    const senders = new Map<string, number>()
    let count = 0
    const isEligible = ({ number, message }: Delivery): boolean =>
      (count < countMax || (number <= lastWaiting && (turns.get(message.type) ?? 0) < countMax)) &&
      (senders.size === 0 || number <= (senders.get(handlerOf(message)) ?? Infinity)) &&
      !this.policy.isHeld(message.type)
    for (; !this.policy.isStopped; count++) {
      const delivery = this.#state.waiting.first(this.#state.nowMs, isEligible)
      if (delivery === undefined) return
      const [{ message }, { counter }] = [delivery, this.#state]
      turns.set(message.type, (turns.get(message.type) ?? 0) + 1)
      yield delivery
      if (this.#state.counter > counter && message.kind !== "reply" && this.rules.loopsYield)
        senders.set(handlerOf(message), counter)
    }
  }

  /** The highest number that a timer or a delivery has received. */
  get lastNumber(): number {
    return this.#state.counter
  }

  /** Returns the waiting messages that have arrived since `lastNumber` had the given value, in order. */
  waitingAfter(number: number): ReadonlyArray<Delivery> {
    const { inbox } = this.#state
    const length = this.#state.counter - number
    if (length > inbox.size) return [...inbox.values()].filter((each) => each.number > number)
    return Array.from({ length }, (_, i) => inbox.get(number + 1 + i) ?? []).flat()
  }

  /** Whether a delivery has been neither completed nor cancelled. */
  isWaiting({ number }: Delivery): boolean {
    return this.#state.inbox.get(number) !== undefined
  }

  /** Records that a message's handler has run. A timer is removed or rescheduled before the handler's actions. */
  complete(delivery: Delivery, { actions, failure, outcome }: DeliveryResult): void {
    const terms =
      actions && this.rules.backlogDrains
        ? this.policy.termsFor(delivery.message, actions, this.#state.nowMs)
        : USUAL_TERMS
    const { type, key, kind, hops, missed } = delivery.message
    const timer =
      this.rules.timersCatchUp && terms.extraHops === 0 ? this.timers.get(delivery.timer) : undefined
    const scheduledMs = timer && scheduledMsOf(timer, missed)
    // A failed handler may run again, and its messages are then new ones.
    const cause = failure === undefined ? delivery : undefined
    this.#finish(delivery)
    const trace = this.#handlerTraceOf(delivery)
    if (actions !== undefined)
      this.record({ type, key, trace, hops: hops + 1 + terms.extraHops, scheduledMs, cause }, actions, terms)
    const step = kind === "request" ? senderStepOf(delivery) : undefined
    if (step !== undefined && outcome !== undefined) {
      if (this.workflows?.adopt(delivery, outcome, step) !== true)
        this.router.reply(step, delivery.message, outcome)
    } else if (failure !== undefined) this.router.bury(delivery, failure)
  }

  /** Applies one item of a current voter's entry. Returns the number of messages that it has added to the inbox. */
  applyVoterEntry(entry: MessagingItem, voter: ReplicaId): number {
    const { inbox } = this.#state
    if (entry._tag === "Ack")
      this.outbound.acknowledge(entry.to, { voter, number: entry.number }, this.#state.options.quorum)
    if (entry._tag !== "Inbound" || !this.acceptsBatches || !this.router.isReachable(entry.from)) return 0
    const before = inbox.size
    unlessMalformed(() => {
      for (const bytes of entry.batches) this.router.receive(entry.from, voter, readBatch(bytes))
    })
    return inbox.size - before
  }

  /** Forgets what the voters of the previous roster have said, where it has not reached a quorum. */
  reconfigured(): void {
    this.inbound.clearCounts()
    this.outbound.clearAcks()
  }

  /** Sets or deletes a row that storage already has in this form, between steps. Throws Malformed. */
  load(key: string, bytes: Uint8Array | undefined): void {
    invariant(!this.#state.isInStep, "rows are loaded only between the steps of an outbox")
    this.#state.store.load(key, bytes)
  }

  /** Returns the rows that have changed since the last call. Call it between steps. */
  takeChanges(): Array<OutboxRowChange> {
    invariant(!this.#state.isInStep, "storage never takes half of an outbox's step")
    return this.#state.store.takeChanges()
  }

  /** Returns a digest of all rows. Takes time proportional to their number. */
  digest(): Digest {
    const lines = Array.from(this.#state.store.rows(), (row) => `${row.key} ${digest(row.encode() ?? "")}`)
    return digest(lines.toSorted().join("\n"))
  }

  #withStoredTrace(origin: ActionOrigin): ActionOrigin {
    const { trace = "" } = origin
    if (trace.length <= TRACEPARENT_LENGTH) return origin
    // A slice would retain all that the caller has sent.
    return {
      ...origin,
      trace: copyString(this.rules.tracesCauses ? inheritedTraceOf(trace) : bareTraceOf(trace)),
    }
  }

  /** Earlier rules derive nothing from a long trace context, which a linked group with later rules may send. */
  #handlerTraceOf(delivery: Delivery): string {
    const { trace } = delivery.message
    const isKnown = trace.length <= TRACEPARENT_LENGTH || this.rules.tracesCauses
    return isKnown ? handlerTraceOf(trace, receivedMessageOf(delivery)) : trace
  }

  #send(
    origin: ActionOrigin,
    { group, type, key, member, args, timer }: SendAction,
    terms: SendTerms,
    index: number,
  ): void {
    const { nowMs } = this.#state
    const isLong = isLongDelay(timer, nowMs)
    const kind = timer === undefined ? "message" : timer.everyMs > 0 ? "recurring" : "timer"
    const { trace = "" } = origin
    let message: Message = {
      kind,
      senderType: origin.type,
      senderKey: copyString(origin.key), // may be a slice that retains a whole log entry
      type,
      key,
      member,
      args,
      trace: kind !== "recurring" && this.rules.tracesCauses ? sentTraceOf(trace, nowMs) : trace,
      hops:
        timer !== undefined && timer.dueMs - (origin.scheduledMs ?? nowMs) >= LONG_DELAY_MS ? 0 : origin.hops,
      missed: 0,
    }
    const failure = isLong ? terms.timers : terms.messages
    if (failure !== undefined)
      return this.router.buryUnsent(group, message, {
        token: `${EXCESS_TOKEN}${this.#state.counter}`,
        failure,
      })
    if (origin.cause !== undefined && this.router.needsStableId(message))
      message = withStableId(message, `${stablePartOf(origin.cause)} ${index}`)
    if (timer === undefined) return void this.router.route(group, message)
    const backlogBytes = isLong ? 0 : sizeOfMessage(message)
    this.scheduler.set(origin, { ...timer, backlogBytes, payload: encodeTimerPayload(group, message) })
  }

  #finish({ number, timer }: Delivery): void {
    this.#state.dequeue(number)
    if (timer !== 0) this.scheduler.endFiring(timer)
  }
}

function handlerOf({ kind, type, key, member }: Message): string {
  return `${kind} ${type} ${member} ${key}`
}

const NONE: ReadonlyArray<never> = []
