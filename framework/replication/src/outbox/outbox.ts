import {
  type ActorDefinition,
  type Action,
  EXPIRE_METHOD,
  bareTraceOf,
  eventTraceOf,
  handlerTraceOf,
  inheritedTraceOf,
  sentTraceOf,
  TRACEPARENT_LENGTH,
  tracesCausesUnder,
  unexecutedOutcome,
  isDeleting,
  usesWorkflows,
  type SendAction,
  type ActorMethod,
  backlogDrainsUnder,
  workflowRulesOf,
  timersCatchUpUnder,
} from "@lockstep/actor"
import {
  copyString,
  type Digest,
  digest,
  encode as encodeCanonical,
  type GroupName,
  Malformed,
  type Partition,
  partitionOf,
  type ReplicaId,
  unlessMalformed,
  invariant,
  SEMANTICS_VERSION,
  Ownership,
  type Partitioning,
} from "@lockstep/core"
import { flag, varint } from "@lockstep/core/codec"
import type { PartitionAddress } from "./address.ts"
import { isSamePosition, type MessageBatch, messagesOf, readBatch, WINDOW_BYTES_MAX } from "./batch.ts"
import type { MessagingEntry, MessagingItem, OutboxChange } from "./entry.ts"
import { type Message, sizeOfMessage, replyOf, type StepAddress, isLooping } from "./message.ts"
import { INITIAL_SETTINGS, type Link, type OutboxSettings, settingsCodecFor } from "./settings.ts"
import { Backlog } from "./backlog.ts"
import { EventLog } from "./event-log.ts"
import { InboundChannels } from "./inbound-channels.ts"
import {
  type DeadLetter,
  type Delivery,
  receivedMessageOf,
  senderStepOf,
  attemptsCodec,
  type RecordedAttempts,
  withOwnArguments,
} from "./inbox.ts"
import { OutboundChannels } from "./outbound-channels.ts"
import { type PauseLease, PauseLeases } from "./pause-leases.ts"
import { Routes } from "./routes.ts"
import { type OutboxRowChange, RowStore, type RowTable } from "./row-store.ts"
import {
  decodeTimerPayload,
  encodeTimerPayload,
  EXPIRY_TIMER,
  ownerOf,
  type Timer,
  Timers,
  isLongDelay,
  LONG_DELAY_MS,
  ownerTypeOf,
  scheduledMsOf,
} from "./timers.ts"
import { RunReview } from "./run-review.ts"
import { identify, stableIdOf, stablePartOf, withStableId } from "./stable-id.ts"
import { Runs } from "./runs.ts"
import type { DeliveryResult, ActionOrigin, Failure, WorkflowHooks } from "./outbox-ports.ts"
import { BacklogPolicy, type SendTerms, USUAL_TERMS } from "./backlog-policy.ts"
import { DeadLetters, TOO_MANY_HOPS } from "./dead-letters.ts"
import { WaitingMessages } from "./waiting-messages.ts"
import { COPIED_TABLES, isInherited, type OutboxHandover, ownerOfValue, senderOf } from "./handover.ts"
import { type HeldMessage, heldMessagesIn } from "./held-messages.ts"

export type { DeliveryResult, ActionOrigin }

// Replicas vote on the texts in this file, and store them. Change these texts only with `SEMANTICS_VERSION`.

export interface OutboxOptions {
  readonly group: GroupName
  readonly partition: Partition
  /** The number of partitions in the own group, until `followSplit()` states another. */
  readonly partitions: number
  readonly tags?: boolean | undefined
  readonly logId: string
  /** The number of the own group's voters that must say the same. */
  readonly quorum: number
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  /** Postpones the retention period of an ended run, in tests that move the clock. Must be equal on all replicas. */
  readonly retainedFromMs?: (endedMs: number) => number
  /** Returns the version of the execution rules for the current or next step. Default: this build's version. */
  readonly semantics?: () => number
  /** Returns the digest of the build that executes the current or next step, if the log names one. */
  readonly activeBuild?: () => Digest | undefined
}

/** The consequences for an outbox of its partition's split state. */
interface OutboxSplit extends Partitioning {
  readonly ownership: Ownership | undefined
  /** The group whose attempt to split holds the partition. */
  readonly heldFor: GroupName | undefined
  /** That group's number of partitions before the attempt. */
  readonly heldPartitions?: number | undefined
  /** Set while the outbox keeps rows for the partition's children. */
  readonly division:
    | {
        readonly handover: OutboxHandover
        readonly goesToChild: (actor: Pick<Message, "type" | "key">) => boolean
      }
    | undefined
}

/** Follows `undo/<group>/` in the id of a message that found no room. Every version retries such an id to its group. */
const EXCESS_TOKEN = "excess/"

/** A message that joins a longer queue may wait for long, so it is worth a copy of its arguments. */
const SHORT_INBOX_SIZE_MAX = 1000

/**
 * The transactional outbox of one partition: its messages, timers, events and dead letters. It is replicated
 * state, stored as rows beside those of the actors, and it changes in the same step as they do.
 *
 * A step is `begin()`, any number of changes, and `seal()`. The replication mode executes the handlers: it takes
 * them from `takeReady()`, and reports each to `complete()`.
 */
export class TransactionalOutbox {
  readonly address: PartitionAddress
  readonly backlog = new Backlog()
  readonly outbound: OutboundChannels
  readonly inbound: InboundChannels
  readonly timers: Timers
  readonly events: EventLog
  readonly runs: Runs
  readonly review: RunReview
  /** The attempts that primaries have recorded for waiting messages, by the number of the delivery. */
  readonly attempts: RowTable<number, RecordedAttempts>
  /** Set in a mode that executes workflows. */
  workflows: WorkflowHooks | undefined
  readonly #options: OutboxOptions
  #split: OutboxSplit
  readonly #store = new RowStore()
  readonly #inbox: RowTable<number, Delivery>
  readonly #waiting: WaitingMessages
  readonly #deadLetters: DeadLetters
  readonly #held: RowTable<number, HeldMessage>
  readonly #policy: BacklogPolicy
  readonly #settingsRow: RowTable<string, OutboxSettings>
  readonly #counterRow: RowTable<string, number>
  readonly #features: RowTable<string, boolean>
  readonly #leases: PauseLeases
  #settings = INITIAL_SETTINGS
  readonly #hasWorkflows: boolean
  #routes: Routes
  /** The last number that a timer or a delivery has received. */
  #counter = 0
  /** The size of the messages from other groups that wait in the inbox. */
  #receivedBytes = 0
  #nowMs = 0
  #isInStep = false

  constructor(options: OutboxOptions) {
    const { group, partition, partitions, tags, logId, definitions } = options
    const [store, { backlog }] = [this.#store, this]
    this.#options = options
    const ownership = Ownership.of(partition, options)
    this.#split = { partitions, tags, ownership, heldFor: undefined, division: undefined }
    this.address = { group, partition }
    this.#hasWorkflows = usesWorkflows(definitions)
    this.#routes = this.#newRoutes()
    this.outbound = new OutboundChannels(store, backlog, logId)
    this.inbound = new InboundChannels(store)
    this.timers = new Timers(store, backlog)
    this.events = new EventLog(store, logId)
    this.runs = new Runs(store, options.retainedFromMs)
    this.attempts = store.numbered("a", attemptsCodec)
    const invalidate = (): void => this.#leases.invalidate()
    this.#features = store.named("f", flag, { added: invalidate, removed: invalidate })
    this.#leases = new PauseLeases(this.#features, logId)
    this.review = new RunReview(this.runs, this.#features, () => this.#deployment)
    this.#waiting = new WaitingMessages(store, {
      added: (delivery) => this.#charge(delivery, 1),
      removed: (delivery) => this.#charge(delivery, -1),
    })
    this.#inbox = this.#waiting.rows
    this.#deadLetters = new DeadLetters(store, backlog)
    this.#held = heldMessagesIn(store, backlog)
    this.#policy = new BacklogPolicy({
      backlog,
      timers: this.timers.sizes,
      limits: () => this.#settings.limits,
      hasLoopFor: (type) => this.#waiting.hasLoopFor(type),
    })
    const useSettings = (settings: OutboxSettings): void => {
      this.#settings = settings
      this.#routes = this.#newRoutes()
    }
    this.#settingsRow = store.named("s", settingsCodecFor(logId), {
      added: useSettings,
      removed: () => useSettings(INITIAL_SETTINGS),
    })
    this.#counterRow = store.named("k", varint, {
      added: (counter) => void (this.#counter = counter),
      removed: () => void (this.#counter = 0),
    })
  }

  get settings(): OutboxSettings {
    return this.#settings
  }

  /** The pauses of backups. Earlier execution rules have none. */
  get leases(): ReadonlyArray<PauseLease> {
    return this.#leaseDueMs === Infinity ? NONE : this.#leases.all
  }

  /** Whether an operator or a backup has paused the channels that end here. */
  get isPaused(): boolean {
    return this.#settings.isPaused || this.leases.length > 0
  }

  /** The time from which a step would trim events or end a lease. Infinity if none would. */
  get expiryDueMs(): number {
    return Math.min(this.events.trimDueMs(this.#settings.limits) ?? Infinity, this.#leaseDueMs)
  }

  get definitions(): ReadonlyMap<string, ActorDefinition> {
    return this.#options.definitions
  }

  /** Whether the rules of the current or next step review runs, and take an operator's actions on them. */
  get rescuesRuns(): boolean {
    return workflowRulesOf(this.#semantics).rescuesRuns
  }

  /** Whether the rules of the current or next step store whole trace contexts, which name their direct cause. */
  get tracesCauses(): boolean {
    return tracesCausesUnder(this.#semantics)
  }

  get routes(): Routes {
    return this.#routes
  }

  /** The number of messages that wait to be executed. */
  get inboxSize(): number {
    return this.#inbox.size
  }

  get deadLetterCount(): number {
    return this.#deadLetters.rows.size
  }

  /** The dead letters, in the order in which their messages arrived. */
  deadLetters(): Iterable<DeadLetter> {
    return this.#deadLetters.rows.values()
  }

  /** The messages that wait for the end of a split, in order. */
  held(): Iterable<HeldMessage> {
    return this.#held.values()
  }

  /**
   * Whether the receivers have acknowledged every batch of the channels that a split holds. A group that was restored
   * with fewer partitions gets the receivers of some channels only from the split.
   */
  get isDrained(): boolean {
    const { heldFor, heldPartitions = Infinity } = this.#split
    return [...this.outbound.all()].every(
      ({ to, trimmed, last }) =>
        trimmed.number === last.number ||
        !this.#holdsMessagesTo(to.group) ||
        (to.group === heldFor && to.partition >= heldPartitions),
    )
  }

  /** Whether all timers, deliveries and runs wait. A full backlog does that up to version 3 of the execution rules. */
  get isStopped(): boolean {
    return this.backlog.encoded.bytes >= this.#settings.limits.partitionBacklogBytes && !this.#drains
  }

  /** Whether the handlers and timers of a class wait until its channels deliver, or its dead letters are cleared. */
  isHeld(type: string): boolean {
    return this.#policy.isHeld(type) && this.#drains
  }

  /**
   * Whether the partition reads the messages and entries of workflows. Until then it treats them as malformed, as an
   * earlier version of Lockstep does, whose replicas may be among its voters.
   */
  get supportsWorkflows(): boolean {
    return this.#features.get("workflows") === true || this.#hasWorkflows
  }

  /** Whether an `Inbound` entry counts. */
  get acceptsBatches(): boolean {
    const isFull = this.#drains
      ? this.backlog.waitingBytes >= this.#settings.limits.partitionBacklogBytes
      : this.isStopped
    return !this.isPaused && !isFull && this.#receivedBytes < WINDOW_BYTES_MAX
  }

  /** The time from which a step would have work to do. 0 if messages wait, and undefined if nothing does. */
  get dueMs(): number | undefined {
    if (this.isStopped) return undefined
    if (this.review.isDue || this.#mayRelease) return 0
    if (this.#waiting.first(({ message }) => !this.isHeld(message.type)) !== undefined) return 0
    const timer = this.timers.nextOf((type) => this.#roomForTimersOf(type) > 0)
    const dueMs = Math.min(timer?.dueMs ?? Infinity, this.expiryDueMs, this.runs.dueMs ?? Infinity)
    return dueMs === Infinity ? undefined : dueMs
  }

  /** Returns the reason to refuse clients' commands for a class, or undefined if they may execute. */
  overloadOf({ type, messaging }: ActorDefinition): string | undefined {
    const { classBacklogBytes } = this.#settings.limits
    if (!messaging || this.backlog.bytesOf(type) < classBacklogBytes) return undefined
    if (!this.#drains && this.backlog.encoded.bytesOf(type) < classBacklogBytes) return undefined
    return `the undelivered messages and dead letters of ${type} have reached the limit of ${classBacklogBytes} bytes`
  }

  /** Returns the reason to refuse a call that would start a run, whether a client or a message makes it. */
  runLimitOf({ type }: ActorDefinition, { workflow }: ActorMethod): string | undefined {
    const { limits } = this.#settings
    if (workflow === undefined || !this.#drains) return undefined
    const limit = `the limit of ${limits.partitionBacklogBytes} bytes (partitionBacklogBytes), so no run of ${type} can start`
    if (this.runs.sizes.isOverflowing(type, limits))
      return `the open runs of this partition have reached ${limit} until some have ended (\`lockstep runs\` lists them)`
    // The steps of a run are never turned away, so a run that starts runs must stop here.
    return this.backlog.isOverflowing(type, limits) ? `the backlog has reached ${limit}` : undefined
  }

  /** Returns the names of an actor's recurring timers. A caller may cancel them in spite of `overloadOf`. */
  recurringTimersOf(actor: Pick<ActionOrigin, "type" | "key">): ReadonlyArray<string> {
    if (!this.#drains) return NONE
    return this.timers.ownedBy(ownerOf(actor)).flatMap(({ name, everyMs }) => (everyMs > 0 ? name : NONE))
  }

  /** Starts a step at the given time. */
  begin(nowMs: number): void {
    this.#nowMs = Math.floor(nowMs)
    this.#isInStep = true
    if (this.#mayRelease) this.#releaseHeld()
  }

  /** Ends a step. Returns the dead letters that it has made. */
  seal(): ReadonlyArray<DeadLetter> {
    this.#isInStep = false
    if (this.#leaseDueMs <= this.#nowMs) this.#leases.expire(this.#nowMs)
    this.outbound.seal(this.#nowMs)
    this.events.seal(this.#nowMs, this.#settings.limits)
    if (this.#counter !== (this.#counterRow.get("") ?? 0)) this.#counterRow.set("", this.#counter)
    return this.#deadLetters.seal(this.#nowMs)
  }

  /** Applies the actions of a command whose changes are kept. Call it also if there are none. */
  record(command: ActionOrigin, actions: ReadonlyArray<Action>, terms = USUAL_TERMS): void {
    const origin = actions.length > 0 ? this.#withStoredTrace(command) : command
    const { type, key, trace = "" } = origin
    let sent = 0
    for (const action of actions) {
      if (action._tag === "Send") this.#send(origin, action, terms, sent++)
      else if (action._tag === "Cancel") this.#cancel(this.timers.named(ownerOf(origin), action.name))
      else if (action._tag === "Emit")
        this.events.push({ type, key, event: action.event, trace: eventTraceOf(trace) })
      else if (action._tag === "Start" && this.#features.get("workflows") !== true)
        this.#features.set("workflows", true)
    }
    if (isDeleting(actions)) for (const timer of this.timers.ownedBy(ownerOf(origin))) this.#cancel(timer)
    else this.renewExpiry(origin)
    if (actions.length > 0 || this.runs.hasOpen(origin)) this.workflows?.afterCommand(origin, actions)
  }

  /** Sends a workflow's message. */
  post(group: GroupName, message: Message): void {
    this.#route(group, message, 0)
  }

  /** Sends an outcome to the step that waits for it. */
  reply(
    to: StepAddress,
    from: Pick<Message, "type" | "key" | "member" | "trace">,
    outcome: Uint8Array,
  ): void {
    this.#route(to.group, replyOf(to, from, outcome), 0)
  }

  /** Makes a dead letter of a compensation that has failed, or of a message without room. A retry sends the message to `group`. */
  buryUnsent(
    group: string,
    message: Message,
    of: { readonly token: string; readonly failure: Failure },
  ): void {
    const [number, senderGroup] = [++this.#counter, this.address.group]
    this.#bury({ number, id: `undo/${group}/${of.token}`, senderGroup, timer: 0, message }, of.failure)
  }

  /**
   * Fires the timers that are due. Local ones join the inbox. `roomOf` returns how many timers of a class may
   * fire. By default, that is the limit for one entry, less those whose handlers have yet to run.
   */
  fireTimers(roomOf?: (type: string) => number): void {
    if ((this.timers.next?.dueMs ?? Infinity) > this.#nowMs) return
    const room = new Map<string, number>()
    const isEligible = (type: string): boolean => {
      if (!room.has(type)) room.set(type, roomOf?.(type) ?? this.#roomForTimersOf(type))
      return (room.get(type) ?? 0) > 0
    }
    // Up to version 3 of the execution rules, all classes share the limit.
    let left = this.#drains ? Infinity : this.#settings.limits.perEntry - this.timers.firing
    for (; left > 0 && !this.isStopped; left--) {
      const timer = this.timers.nextOf(isEligible)
      if (timer === undefined || timer.dueMs > this.#nowMs) return
      const type = ownerTypeOf(timer)
      room.set(type, (room.get(type) ?? 0) - 1)
      if (timer.name !== EXPIRY_TIMER || this.#isExpired(timer)) this.#fire(timer)
    }
  }

  /** Iterates over all messages that wait, in order, including those that are added meanwhile. */
  waiting(): Iterable<Delivery> {
    return this.#inbox.values()
  }

  /**
   * Iterates over the next `countMax` messages, including those that are added meanwhile. Each must be completed
   * before the next. After them, each class gets up to `countMax` turns in all for the messages that had waited
   * before, so a long queue for one class delays no other.
   */
  *takeReady(countMax: number): Generator<Delivery> {
    if (this.#inbox.size === 0) return
    const [lastWaiting, turns] = [this.#drains ? this.#counter : 0, new Map<string, number>()]
    let count = 0
    const isEligible = ({ number, message: { type } }: Delivery): boolean =>
      (count < countMax || (number <= lastWaiting && (turns.get(type) ?? 0) < countMax)) && !this.isHeld(type)
    for (; !this.isStopped; count++) {
      const delivery = this.#waiting.first(isEligible)
      if (delivery === undefined) return
      const { type } = delivery.message
      turns.set(type, (turns.get(type) ?? 0) + 1)
      yield delivery
    }
  }

  /** The highest number that a timer or a delivery has received. */
  get lastNumber(): number {
    return this.#counter
  }

  /** Returns the waiting messages that have arrived since `lastNumber` had the given value, in order. */
  waitingAfter(number: number): ReadonlyArray<Delivery> {
    const length = this.#counter - number
    if (length > this.#inbox.size) return [...this.#inbox.values()].filter((each) => each.number > number)
    return Array.from({ length }, (_, i) => this.#inbox.get(number + 1 + i) ?? []).flat()
  }

  /** Whether a delivery has been neither completed nor cancelled. */
  isWaiting({ number }: Delivery): boolean {
    return this.#inbox.get(number) !== undefined
  }

  /** Records that a message's handler has run. A timer is removed or rescheduled before the handler's actions. */
  complete(delivery: Delivery, { actions, failure, outcome }: DeliveryResult): void {
    const terms =
      actions && this.#drains ? this.#policy.termsFor(delivery.message, actions, this.#nowMs) : USUAL_TERMS
    const { type, key, kind, hops, missed } = delivery.message
    const timer =
      timersCatchUpUnder(this.#semantics) && terms.extraHops === 0
        ? this.timers.get(delivery.timer)
        : undefined
    const scheduledMs = timer && scheduledMsOf(timer, missed)
    // A failed handler may run again, and its messages are then new ones.
    const cause = failure === undefined ? delivery : undefined
    this.#finish(delivery)
    const trace = this.#handlerTraceOf(delivery)
    if (actions !== undefined)
      this.record({ type, key, trace, hops: hops + 1 + terms.extraHops, scheduledMs, cause }, actions, terms)
    const step = kind === "request" ? senderStepOf(delivery) : undefined
    if (step !== undefined && outcome !== undefined) {
      if (this.workflows?.adopt(delivery, outcome, step) !== true) this.reply(step, delivery.message, outcome)
    } else if (failure !== undefined) this.#bury(delivery, failure)
  }

  /** Applies one item of a current voter's entry. Returns the number of messages that it has added to the inbox. */
  applyVoterEntry(entry: MessagingItem, voter: ReplicaId): number {
    if (entry._tag === "Ack")
      this.outbound.acknowledge(entry.to, { voter, number: entry.number }, this.#options.quorum)
    if (entry._tag !== "Inbound" || !this.acceptsBatches || !this.isReachable(entry.from)) return 0
    const before = this.#inbox.size
    unlessMalformed(() => {
      for (const bytes of entry.batches) this.#receive(entry.from, voter, readBatch(bytes))
    })
    return this.#inbox.size - before
  }

  /** Applies an operator's entry. Returns false if it has no effect. */
  applyOperatorEntry(entry: MessagingEntry): boolean {
    if (entry._tag !== "Change" || entry.revision !== this.#settings.revision + 1) return false
    const changed = this.#change(entry.change)
    this.#settingsRow.set("", { ...this.#settings, ...changed, revision: entry.revision, changeId: entry.id })
    return true
  }

  /** Whether a channel may join this partition with the other one. */
  isReachable({ group, partition }: PartitionAddress): boolean {
    return partition < (this.#routes.linkTo(group)?.partitions ?? 0) && !this.#isLocal({ group, partition })
  }

  /** Forgets what the voters of the previous roster have said, where it has not reached a quorum. */
  reconfigured(): void {
    this.inbound.clearCounts()
    this.outbound.clearAcks()
  }

  /** Takes the partition's split state, between steps. The rows of the actors that have left are frozen. */
  followSplit(split: OutboxSplit): void {
    invariant(!this.#isInStep, "a split proceeds only between the steps of an outbox")
    const [before, { division }] = [this.#split.division, split]
    this.#split = split
    this.#routes = this.#newRoutes()
    if (division?.handover === before?.handover) return
    this.events.pinned = division?.handover.events ?? NONE
    this.#store.freeze(
      division &&
        ((key, value) => {
          const owner = ownerOfValue(key.charAt(0), value)
          return owner !== undefined && division.goesToChild(owner) && isInherited(key, division.handover)
        }),
    )
  }

  /** Prepares the rows for a division into these partitions, between steps. */
  handOver(partitioning: Partitioning): OutboxHandover {
    invariant(this.isDrained, "no batch that was routed before a split is delivered after it")
    for (const delivery of this.#inbox.values()) {
      const receiver = partitionOf(delivery.message, partitioning)
      if (receiver !== this.address.partition) this.attempts.delete(delivery.number)
      if (delivery.timer === 0 || partitionOf(senderOf(delivery.message), partitioning) === receiver) continue
      // The message leaves its timer's partition, so it counts as sent.
      this.#endFiring(delivery.timer)
      this.#inbox.set(delivery.number, { ...delivery, timer: 0 })
    }
    return {
      rows: COPIED_TABLES.flatMap((letter) => this.#store.rowsOf(letter)).map(
        (row) => [row.key, row.encode() as Uint8Array] as const, // the row exists
      ),
      lastNumber: this.#counter,
      events: Array.from(this.events.all(), ({ type, trimmed, last }) => ({
        type,
        trimmed: trimmed.number,
        last: last.number,
      })),
    }
  }

  /** Deletes up to `countMax` rows that were kept for the partition's children, and returns their number. */
  prune(countMax: number): number {
    this.events.deleteTrimmedPins()
    return this.#store.deleteFrozen(countMax)
  }

  /** Records that a linked group has split, between steps. The new revision voids a pending change with the old count. */
  raiseLink(group: GroupName, { partitions, tags }: Partitioning): void {
    const { links, revision } = this.#settings
    const index = links.findIndex((link) => link.group === group && link.partitions < partitions)
    const link = links[index]
    if (link === undefined) return
    const raised = links.with(index, { ...link, partitions, ...(tags && { tags }) })
    this.#settingsRow.set("", { ...this.#settings, links: raised, revision: revision + 1 })
  }

  /** Sets or deletes a row that storage already has in this form, between steps. Throws Malformed. */
  load(key: string, bytes: Uint8Array | undefined): void {
    invariant(!this.#isInStep, "rows are loaded only between the steps of an outbox")
    this.#store.load(key, bytes)
  }

  /** Returns the rows that have changed since the last call. Call it between steps. */
  takeChanges(): Array<OutboxRowChange> {
    invariant(!this.#isInStep, "storage never takes half of an outbox's step")
    return this.#store.takeChanges()
  }

  /** Returns a digest of all rows. Takes time proportional to their number. */
  digest(): Digest {
    const lines = Array.from(this.#store.rows(), (row) => `${row.key} ${digest(row.encode() ?? "")}`)
    return digest(lines.toSorted().join("\n"))
  }

  /**
   * Identifies the code and the log against which the open runs are reviewed. Undefined if the log names no build,
   * because replicas of different code or rules may then execute side by side.
   */
  get #deployment(): string | undefined {
    const build = this.#options.activeBuild?.()
    return build === undefined || !this.rescuesRuns ? undefined : `${this.#options.logId} ${build}`
  }

  get #semantics(): number {
    return this.#options.semantics?.() ?? SEMANTICS_VERSION
  }

  get #leaseDueMs(): number {
    const { dueMs } = this.#leases
    return dueMs === Infinity || this.rescuesRuns ? dueMs : Infinity
  }

  get #drains(): boolean {
    return backlogDrainsUnder(this.#semantics)
  }

  get #mayRelease(): boolean {
    return this.#held.size > 0 && this.#split.heldFor === undefined
  }

  /** A partition of the splitting group holds all its messages, because a child's could overtake the parent's. */
  #holdsMessagesTo(group: GroupName): boolean {
    const { heldFor } = this.#split
    return heldFor === group || heldFor === this.address.group
  }

  #releaseHeld(): void {
    for (const { number, group, message } of this.#held.values()) {
      this.#held.delete(number)
      this.#route(group, message, 0)
    }
  }

  #newRoutes(): Routes {
    const { group, quorum, definitions } = this.#options
    const { partitions, tags } = this.#split
    const own: Link = { group, partitions, ...(tags && { tags }), quorum, classes: [...definitions.keys()] }
    return new Routes(own, this.#settings.links)
  }

  #roomForTimersOf(type: string): number {
    return this.isHeld(type) ? 0 : this.#settings.limits.perEntry - this.timers.firingOf(type)
  }

  #withStoredTrace(origin: ActionOrigin): ActionOrigin {
    const { trace = "" } = origin
    if (trace.length <= TRACEPARENT_LENGTH) return origin
    // A slice would retain all that the caller has sent.
    return { ...origin, trace: copyString(this.tracesCauses ? inheritedTraceOf(trace) : bareTraceOf(trace)) }
  }

  /** Earlier rules derive nothing from a long trace context, which a linked group with later rules may send. */
  #handlerTraceOf(delivery: Delivery): string {
    const { trace } = delivery.message
    const isKnown = trace.length <= TRACEPARENT_LENGTH || this.tracesCauses
    return isKnown ? handlerTraceOf(trace, receivedMessageOf(delivery)) : trace
  }

  #send(
    origin: ActionOrigin,
    { group, type, key, member, args, timer }: SendAction,
    terms: SendTerms,
    index: number,
  ): void {
    const isLong = isLongDelay(timer, this.#nowMs)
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
      trace: kind !== "recurring" && this.tracesCauses ? sentTraceOf(trace, this.#nowMs) : trace,
      hops:
        timer !== undefined && timer.dueMs - (origin.scheduledMs ?? this.#nowMs) >= LONG_DELAY_MS
          ? 0
          : origin.hops,
      missed: 0,
    }
    const failure = isLong ? terms.timers : terms.messages
    if (failure !== undefined)
      return this.buryUnsent(group, message, { token: `${EXCESS_TOKEN}${this.#counter}`, failure })
    if (origin.cause !== undefined && this.#needsStableId(message))
      message = withStableId(message, `${stablePartOf(origin.cause)} ${index}`)
    if (timer === undefined) return void this.#route(group, message, 0)
    const backlogBytes = isLong ? 0 : sizeOfMessage(message)
    this.#setTimer(origin, { ...timer, backlogBytes, payload: encodeTimerPayload(group, message) })
  }

  /** A group in which no chain of messages can end in an outside effect is spared the cost of stable ids. */
  #needsStableId(message: Message): boolean {
    return (
      (this.#hasWorkflows || this.#routes.all.length > 1 || this.#mayHaveEffects(message)) && this.rescuesRuns
    )
  }

  /** A restored partition uses a timer's number again, but at another time. */
  #nameOf({ number, setMs, owner }: Timer): string {
    return `${this.address.group} ${owner} ${number} ${setMs}`
  }

  /** False only for a state machine's command. The classes of other groups are unknown. */
  #mayHaveEffects({ type, member }: Message): boolean {
    const definition = this.definitions.get(type)
    return (
      definition?.mode.traits.executes !== "all" || definition.members.get(member)?.workflow !== undefined
    )
  }

  /** Restarts the time after which an actor expires. */
  renewExpiry(origin: Pick<ActionOrigin, "type" | "key">): void {
    const { type, key } = origin
    const afterMs = this.#options.definitions.get(type)?.expiresAfterMs
    if (afterMs === undefined) return
    const message: Message = { ...EXPIRY_MESSAGE, senderType: type, senderKey: key, type, key }
    const payload = encodeTimerPayload(this.address.group, message)
    const dueMs = Math.min(this.#nowMs + afterMs, Number.MAX_SAFE_INTEGER)
    this.#setTimer(origin, { dueMs, everyMs: 0, name: EXPIRY_TIMER, backlogBytes: 0, payload })
  }

  #setTimer(
    origin: Pick<ActionOrigin, "type" | "key" | "scheduledMs">,
    timer: Omit<Timer, "number" | "setMs" | "owner" | "firing">,
  ): void {
    const { dueMs, everyMs, name, backlogBytes, payload } = timer
    const owner = copyString(ownerOf(origin)) // the key may be a slice that retains a whole log entry
    if (name !== "") this.#cancel(this.timers.named(owner, name))
    const number = ++this.#counter
    this.timers.set({
      number,
      dueMs,
      everyMs,
      setMs: dueMs < this.#nowMs ? (origin.scheduledMs ?? this.#nowMs) : this.#nowMs,
      owner,
      name,
      firing: 0,
      backlogBytes,
      payload,
    })
  }

  /** Removes a timer, and recalls a local firing whose handler has not run. */
  #cancel(timer: Timer | undefined): void {
    if (timer === undefined) return
    this.#dequeue(timer.firing)
    this.timers.delete(timer)
  }

  /** Removes or postpones an expiry that an earlier build has set, if the class now lives longer. */
  #isExpired(timer: Timer): boolean {
    const { message } = decodeTimerPayload(timer)
    // The end of a run sets the timer again.
    const afterMs = this.runs.hasOpen(message)
      ? undefined
      : this.#options.definitions.get(message.type)?.expiresAfterMs
    if (afterMs !== undefined && timer.setMs + afterMs <= this.#nowMs) return true
    if (afterMs === undefined) this.timers.delete(timer)
    else this.timers.set({ ...timer, dueMs: Math.min(timer.setMs + afterMs, Number.MAX_SAFE_INTEGER) })
    return false
  }

  #fire(timer: Timer): void {
    const { everyMs } = timer
    const missed = everyMs === 0 ? 0 : Math.floor((this.#nowMs - timer.dueMs) / everyMs)
    const { group, message: stored } = decodeTimerPayload(timer)
    const periodMs = everyMs === 0 ? 0 : timer.dueMs + missed * everyMs
    const message = this.#needsStableId(stored)
      ? withStableId(stored, `${stableIdOf(stored) ?? this.#nameOf(timer)} ${periodMs}`)
      : stored
    const firing = this.#route(group, { ...message, missed }, timer.number)
    if (firing === 0 && everyMs === 0) return this.timers.delete(timer)
    this.timers.set({ ...timer, dueMs: timer.dueMs + (missed + 1) * everyMs, firing, backlogBytes: 0 })
  }

  /** Puts a message into the inbox or into a channel. Returns the number of its delivery, or 0 if it has none. */
  #route(group: GroupName, message: Message, timer: number): number {
    const link = this.#routes.linkTo(group)
    const to = link && { group, partition: partitionOf(message, link) }
    if (to !== undefined && !this.#isLocal(to)) {
      if (!this.#holdsMessagesTo(group)) this.outbound.push(to, message)
      else this.#held.set(++this.#counter, withOwnArguments({ number: this.#counter, group, message }))
      return 0
    }
    const number = ++this.#counter
    const delivery = {
      number,
      id: `${this.#options.logId}/${number}`,
      senderGroup: this.address.group,
      timer,
      message,
    }
    if (to !== undefined) return this.#enqueue(delivery) ? number : 0
    this.#bury(delivery, { code: "Unlinked", detail: `group ${group} is no longer linked` })
    return 0
  }

  #receive(from: PartitionAddress, voter: ReplicaId, batch: MessageBatch): void {
    const rules = { quorum: this.#options.quorum, windowBatches: this.#settings.limits.windowBatches }
    if (!this.inbound.count({ from, voter, batch }, rules)) return
    const prefix = batch.hash.slice(0, 32)
    const messages = messagesOf(batch)
    if (messages.some(({ step }) => step !== undefined) && !this.supportsWorkflows)
      throw new Malformed("workflows are not enabled")
    for (const [index, message] of messages.entries())
      this.#accept({
        number: ++this.#counter,
        id: `${prefix}/${index}`,
        senderGroup: from.group,
        timer: 0,
        message,
      })
    this.inbound.moveCursor(from, batch)
  }

  /** Takes a message that another partition has routed. Its actor executes only in the partition that owns it. */
  #accept(delivery: Delivery): void {
    if (this.#split.ownership?.isForeign(delivery.message) !== true) return void this.#enqueue(delivery)
    this.#bury(delivery, {
      code: "Misrouted",
      detail: `group ${delivery.senderGroup} sent it to a partition that does not own the actor; link the groups again, and send a new message`,
    })
  }

  /** Returns false if the message has become a dead letter instead. */
  #enqueue(arrived: Delivery): boolean {
    const delivery =
      stableIdOf(arrived.message) !== undefined && this.rescuesRuns
        ? identify(arrived, { hasEffects: this.#mayHaveEffects(arrived.message) })
        : arrived
    invariant(delivery.number === this.#counter, "a delivery joins the inbox at its end, under a new number")
    const { hops } = this.#settings.limits
    const isAllowed = delivery.message.hops < hops
    const isQueued = this.#inbox.size >= SHORT_INBOX_SIZE_MAX
    if (isAllowed) this.#inbox.set(delivery.number, isQueued ? withOwnArguments(delivery) : delivery)
    else
      this.#bury(delivery, {
        code: TOO_MANY_HOPS,
        detail: `a chain of messages has reached the limit of ${hops} hops without a delay of 1 s`,
      })
    return isAllowed
  }

  #dequeue(number: number): void {
    this.#inbox.delete(number)
    if (this.attempts.size > 0) this.attempts.delete(number)
  }

  #finish({ number, timer }: Delivery): void {
    this.#dequeue(number)
    if (timer !== 0) this.#endFiring(timer)
  }

  #endFiring(number: number): void {
    const timer = this.timers.get(number)
    if (timer === undefined) return
    if (timer.everyMs === 0) this.timers.delete(timer)
    else this.timers.set({ ...timer, firing: 0 })
  }

  #bury(delivery: Delivery, failure: Failure): void {
    const [{ message }, letters] = [delivery, this.#deadLetters]
    const step = message.kind === "request" ? senderStepOf(delivery) : undefined
    if (step !== undefined) return this.reply(step, message, unexecutedOutcome(failure.code, failure.detail))
    if (!this.#drains) return letters.add(delivery, failure, this.#nowMs)
    // A loop is never held, so its failures need a bound as well.
    const isUnbounded =
      isLooping(message) && this.#policy.isStuck(message.type) && this.#policy.mayShed(message.type)
    if (isUnbounded || letters.exceedsBound(delivery, failure, this.#settings.limits))
      letters.discard(delivery)
    else letters.merge(delivery, failure, this.#nowMs)
  }

  /** Applies a change, and returns the settings that it replaces. */
  #change(change: OutboxChange): Partial<OutboxSettings> {
    switch (change._tag) {
      case "Link":
        return { links: change.links }
      case "Limits":
        return { limits: change.limits }
      case "Pause":
        if (!change.isPaused && this.leases.length > 0) this.#leases.expire(Infinity)
        return { isPaused: change.isPaused }
      case "Lease":
        this.#leases.grant(change, this.#nowMs)
        return {}
      case "Reset": {
        const cursor = this.inbound.cursorOf(change.from)
        if (!isSamePosition(cursor, change.expected)) return {}
        // The cursor keeps its timestamp, so no batch that it has passed can execute again.
        this.inbound.moveCursor(change.from, { ...change.to, timeUs: cursor.timeUs })
        this.inbound.clearCounts()
        return {}
      }
      case "EnableWorkflows":
        this.#features.set("workflows", true)
        return {}
      case "Terminate":
        this.workflows?.act("terminate", change.token)
        return {}
      case "Runs":
        for (const token of change.tokens) this.workflows?.act(change.action, token)
        return {}
      case "Probe":
        for (const token of change.tokens) this.workflows?.probe(token, change.group)
        return {}
      case "Retry":
      case "Drop":
        for (const number of change.letters) {
          const delivery = this.#deadLetters.rows.get(number)?.delivery
          this.#deadLetters.rows.delete(number)
          if (delivery !== undefined && change._tag === "Retry") this.#retry(delivery)
        }
        return {}
    }
  }

  #retry(delivery: Delivery): void {
    const missed = delivery.message.kind === "recurring" ? delivery.message.missed : 0
    const message = { ...delivery.message, hops: 0, missed }
    // A timer that fired after its link was removed has never left its sender.
    const isUnsent =
      delivery.senderGroup === this.address.group && !this.#options.definitions.has(message.type)
    const named = /^undo\/([^/]+)/.exec(delivery.id)?.[1]
    const undone = this.#routes.linkTo(named ?? "")?.group
    const group = undone ?? (isUnsent ? this.#routes.groupOf({ type: message.type }) : undefined)
    if (group !== undefined) return void this.#route(group, message, 0)
    const next = { ...delivery, number: ++this.#counter, message }
    if (named === undefined || !isUnsent || !this.rescuesRuns) return this.#accept(next)
    this.#bury(next, {
      code: "Unlinked",
      detail: `${message.type} is neither in this group nor in a linked one`,
    })
  }

  /** A waiting message counts against its sender, so that the callers who cause the backlog are refused. */
  #charge({ senderGroup, message }: Delivery, sign: number): void {
    const bytes = sizeOfMessage(message)
    const isOwn = senderGroup === this.address.group
    this.backlog.count("waiting", isOwn ? message.senderType : message.type, bytes, sign)
    if (!isOwn) this.#receivedBytes += sign * bytes
    invariant(this.#receivedBytes >= 0, "no more bytes leave the inbox than have entered it")
  }

  #isLocal({ group, partition }: PartitionAddress): boolean {
    return group === this.address.group && partition === this.address.partition
  }
}

const EXPIRY_MESSAGE = {
  kind: "timer",
  member: EXPIRE_METHOD,
  args: encodeCanonical([]),
  trace: "",
  hops: 0,
  missed: 0,
} as const

const NONE: ReadonlyArray<never> = []
