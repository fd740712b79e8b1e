import { type ActorDefinition, type QuarantineView, usesWorkflows } from "@lockstep/actor"
import {
  type Digest,
  type GroupName,
  type Partition,
  invariant,
  SEMANTICS_VERSION,
  Ownership,
  type Partitioning,
} from "@lockstep/core"
import { flag, varint } from "@lockstep/core/codec"
import type { PartitionAddress } from "./address.ts"
import { type Message, sizeOfMessage } from "./message.ts"
import {
  INITIAL_SETTINGS,
  type Link,
  type OutboxSettings,
  SETTINGS_ROW_KEY,
  settingsCodecFor,
} from "./settings.ts"
import { Backlog } from "./backlog.ts"
import { EventLog } from "./event-log.ts"
import { InboundChannels } from "./inbound-channels.ts"
import { type Delivery, attemptsCodec, type RecordedAttempts } from "./inbox.ts"
import { OutboundChannels } from "./outbound-channels.ts"
import { type PauseLease, PauseLeases } from "./pause-leases.ts"
import { Routes } from "./routes.ts"
import { RowStore, type RowTable } from "./row-store.ts"
import { Timers } from "./timers.ts"
import { RunReview } from "./run-review.ts"
import { Runs } from "./runs.ts"
import { BacklogPolicy } from "./backlog-policy.ts"
import { DeadLetters } from "./dead-letters.ts"
import { DeferredMessages } from "./deferred-messages.ts"
import { WaitingMessages } from "./waiting-messages.ts"
import type { OutboxHandover } from "./handover.ts"
import { type HeldMessage, heldMessagesIn } from "./held-messages.ts"
import { type OutboxRules, outboxRulesOf } from "./earlier/rules.ts"

export interface OutboxOptions {
  readonly group: GroupName
  readonly partition: Partition
  /** The number of partitions in the own group, until a split states another. */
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
  /** Returns the quarantine that `takeReady` respects. It must be part of the replicated state. */
  readonly replicatedQuarantine?: () => QuarantineView
}

/** The consequences for an outbox of its partition's split state. */
export interface OutboxSplit extends Partitioning {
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

/** The tables of one outbox, and the values that follow from their rows. Only the outbox and its parts hold it. */
export class OutboxState {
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
  readonly options: OutboxOptions
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  split: OutboxSplit
  readonly store = new RowStore()
  readonly inbox: RowTable<number, Delivery>
  readonly waiting: WaitingMessages
  readonly deadLetters: DeadLetters
  readonly held: RowTable<number, HeldMessage>
  readonly policy: BacklogPolicy
  readonly settingsRow: RowTable<string, OutboxSettings>
  readonly counterRow: RowTable<string, number>
  readonly features: RowTable<string, boolean>
  readonly leases: PauseLeases
  settings = INITIAL_SETTINGS
  readonly hasWorkflows: boolean
  routes: Routes
  /** The last number that a timer or a delivery has received. */
  counter = 0
  /** The size of the messages from other groups that wait in the inbox. */
  receivedBytes = 0
  nowMs = 0
  isInStep = false

  constructor(options: OutboxOptions) {
    const { group, partition, partitions, tags, logId, definitions } = options
    const { store, backlog } = this
    this.options = options
    this.definitions = definitions
    const ownership = Ownership.of(partition, options)
    this.split = { partitions, tags, ownership, heldFor: undefined, division: undefined }
    this.address = { group, partition }
    this.hasWorkflows = usesWorkflows(definitions)
    this.routes = this.#newRoutes()
    // Changes are taken, and frozen rows deleted, in the order in which the tables are created.
    this.outbound = new OutboundChannels(store, backlog, logId)
    this.inbound = new InboundChannels(store)
    this.timers = new Timers(store, backlog)
    this.events = new EventLog(store, logId)
    this.runs = new Runs(store, options.retainedFromMs)
    this.attempts = store.numbered("a", attemptsCodec)
    const invalidate = (): void => this.leases.invalidate()
    this.features = store.named("f", flag, { added: invalidate, removed: invalidate })
    this.leases = new PauseLeases(this.features, logId)
    this.review = new RunReview(this.runs, this.features, () => this.#deployment)
    this.waiting = new WaitingMessages(
      store,
      {
        added: (delivery) => this.#charge(delivery, 1),
        removed: (delivery) => this.#charge(delivery, -1),
      },
      new DeferredMessages(() =>
        this.rules.outlastsRefusals ? options.replicatedQuarantine?.() : undefined,
      ),
    )
    this.inbox = this.waiting.rows
    this.deadLetters = new DeadLetters(store, backlog)
    this.held = heldMessagesIn(store, backlog)
    this.policy = new BacklogPolicy({
      backlog,
      timers: this.timers.sizes,
      limits: () => this.settings.limits,
      drains: () => this.rules.backlogDrains,
      hasLoopFor: (type) => this.waiting.hasLoopFor(type),
    })
    const useSettings = (settings: OutboxSettings): void => {
      this.settings = settings
      this.routes = this.#newRoutes()
    }
    this.settingsRow = store.named(SETTINGS_ROW_KEY, settingsCodecFor(logId), {
      added: useSettings,
      removed: () => useSettings(INITIAL_SETTINGS),
    })
    this.counterRow = store.named("k", varint, {
      added: (counter) => void (this.counter = counter),
      removed: () => void (this.counter = 0),
    })
  }

  get semantics(): number {
    return this.options.semantics?.() ?? SEMANTICS_VERSION
  }

  /** The rules of the current or next step. */
  get rules(): OutboxRules {
    return outboxRulesOf(this.semantics)
  }

  get leaseDueMs(): number {
    const { dueMs } = this.leases
    return dueMs === Infinity || this.rules.hasPauseLeases ? dueMs : Infinity
  }

  /** The pauses of backups. Earlier execution rules have none. */
  get activeLeases(): ReadonlyArray<PauseLease> {
    return this.leaseDueMs === Infinity ? NONE : this.leases.all
  }

  /**
   * Whether the partition reads the messages and entries of workflows. Until then it treats them as malformed.
   * Old logs hold such entries.
   */
  get supportsWorkflows(): boolean {
    return this.features.get("workflows") === true || this.hasWorkflows
  }

  useSplit(split: OutboxSplit): void {
    this.split = split
    this.routes = this.#newRoutes()
  }

  dequeue(number: number): void {
    this.inbox.delete(number)
    if (this.attempts.size > 0) this.attempts.delete(number)
  }

  /**
   * Identifies the code and the log against which the open runs are reviewed. Undefined if the log names no build,
   * because replicas of different code or rules may then execute side by side.
   */
  get #deployment(): string | undefined {
    const build = this.options.activeBuild?.()
    return build === undefined || !this.rules.reviewsRuns ? undefined : `${this.options.logId} ${build}`
  }

  #newRoutes(): Routes {
    const { group, quorum, definitions } = this.options
    const { partitions, tags } = this.split
    const own: Link = { group, partitions, ...(tags && { tags }), quorum, classes: [...definitions.keys()] }
    return new Routes(own, this.settings.links)
  }

  /** A waiting message counts against its sender, so that the callers who cause the backlog are refused. */
  #charge({ senderGroup, message }: Delivery, sign: number): void {
    const bytes = sizeOfMessage(message)
    const isOwn = senderGroup === this.address.group
    this.backlog.count("waiting", isOwn ? message.senderType : message.type, bytes, sign)
    if (!isOwn) this.receivedBytes += sign * bytes
    invariant(this.receivedBytes >= 0, "no more bytes leave the inbox than have entered it")
  }
}

const NONE: ReadonlyArray<never> = []
