import { defineActors } from "@lockstep/actor"
import {
  ClientId,
  decode,
  encode,
  initialRoster,
  Ownership,
  Partition,
  partitionOf,
  ReplicaId,
} from "@lockstep/core"
import {
  decodeEventReply,
  DEFAULT_MESSAGING_LIMITS,
  type EventReply,
  EventServer,
  type EventServerOutput,
  EventSubscriber,
  type EventSubscriberOptions,
  type KnownPartitions,
  type ServedEvents,
} from "@lockstep/replication"
import { EventLog } from "../../src/outbox/event-log.ts"
import { RowStore } from "../../src/outbox/row-store.ts"
import { Agent } from "./agent.ts"

/** The events of one log entry: pairs of an actor's key and an event. */
export type Emitted = ReadonlyArray<readonly [key: string, event: unknown]>

/** One replica of one partition, reduced to its event log and its server. */
export class EventReplica {
  readonly store = new RowStore()
  readonly log: EventLog
  readonly server: EventServer
  limits = DEFAULT_MESSAGING_LIMITS
  position = 0
  /** The number of entries that are executed, but not committed. Undefined if the replica may release nothing. */
  uncommitted: number | undefined = 0
  epoch = 1
  split: ServedEvents["split"]
  /** Replaces the replica's replies. Undefined loses them. */
  tamper = (reply: EventReply): EventReply | undefined => reply

  constructor(partition = 0, logId = "log") {
    const definitions = defineActors([Agent])
    this.log = new EventLog(this.store, logId)
    this.server = new EventServer({ partition: Partition(partition), logId, definitions })
  }

  get served(): ServedEvents {
    const { log, position, uncommitted, epoch, split } = this
    return {
      log,
      position,
      committed: uncommitted === undefined ? undefined : position - uncommitted,
      epoch,
      split,
    }
  }

  execute(nowMs: number, emitted: Emitted): void {
    for (const [key, event] of emitted) this.log.push({ type: "Agent", key, event: encode(event), trace: "" })
    this.log.seal(nowMs, this.limits)
    this.position++
  }

  /** Returns a replica of another log that starts from this one's rows. */
  restored(logId: string, partition = 0): EventReplica {
    const copy = new EventReplica(partition, logId)
    for (const row of this.store.rows()) copy.store.load(row.key, row.encode())
    return copy
  }
}

/** The voters of a group, and subscribers that tolerate one liar among them. */
export class EventRig {
  nowMs = 1000
  logId = "log"
  roster = initialRoster(["r0", "r1", "r2"].map(ReplicaId))
  /** The replicas of each partition. Replica `rN` has the index N. */
  partitions: Array<Array<EventReplica>>
  readonly #firstCount: number
  #subscriptions = 0

  constructor(partitions = 1) {
    this.#firstCount = partitions
    this.partitions = Array.from({ length: partitions }, (_, at) => [0, 1, 2].map(() => new EventReplica(at)))
  }

  replica(index: number): EventReplica {
    const replica = this.partitions[0]?.[index]
    if (replica === undefined) throw new Error(`no replica ${index}`)
    return replica
  }

  /** Executes one entry in each partition, at all replicas or at those with the given indexes. */
  emit(emitted: Emitted, only?: ReadonlyArray<number>): void {
    this.nowMs++
    for (const [partition, replicas] of this.partitions.entries()) {
      const partitions = this.#countOf(partition)
      const own = emitted.filter(([key]) => partitionOf({ type: "Agent", key }, { partitions }) === partition)
      for (const [index, replica] of replicas.entries())
        if (only?.includes(index) ?? true) replica.execute(this.nowMs, own)
    }
  }

  /** Divides these partitions, or all. The others' children have no replicas yet. */
  split(partitions: number, parents = [...this.partitions.keys()]): void {
    while (this.partitions.length < partitions) this.partitions.push([])
    for (const parent of parents) {
      const [from, replicas] = [this.#countOf(parent), this.partitions[parent] ?? []]
      for (let at = parent; at < partitions; at += from) {
        const ownership = Ownership.of(Partition(at), { partitions, hasSplit: true })
        const heirs = at === parent ? replicas : replicas.map((one) => one.restored(this.logId, at))
        for (const one of heirs) one.split = { ownership, isCommitted: true }
        this.partitions[at] = heirs
      }
    }
  }

  /** Returns what a client knows that has read this many logs. */
  logs(length = this.partitions.length): KnownPartitions {
    return {
      logIds: Array.from({ length }, () => this.logId),
      rosters: Array.from({ length }, () => this.roster),
    }
  }

  /** Creates a subscriber, and lets it start. */
  subscribe(options: Partial<EventSubscriberOptions> = {}): EventSubscriber {
    const subscriber = new EventSubscriber({
      type: "Agent",
      client: ClientId("reader--rqhmv"),
      subscription: ++this.#subscriptions,
      ...this.logs(),
      quorumOf: () => 2,
      ...options,
    })
    for (let left = 5; left > 0 && subscriber.start === undefined; left--) this.#exchange(subscriber)
    return subscriber
  }

  /** Returns the events that the newest subscriber receives within `ms`. */
  read(subscriber: EventSubscriber, ms = 500) {
    const received = []
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs;) {
      this.#exchange(subscriber)
      for (let next = subscriber.take(); next !== undefined; next = subscriber.take())
        received.push({ key: next.key, event: decode(next.event), cursor: next.cursor })
    }
    return received
  }

  events(subscriber: EventSubscriber, ms?: number): ReadonlyArray<unknown> {
    return this.read(subscriber, ms).map(({ event }) => event)
  }

  #countOf(partition: number): number {
    return this.partitions[partition]?.[0]?.split?.ownership?.partitioning.partitions ?? this.#firstCount
  }

  #exchange(subscriber: EventSubscriber): void {
    const nowMs = (this.nowMs += 50)
    const deliver = (
      replica: EventReplica,
      index: number,
      outputs: ReadonlyArray<EventServerOutput>,
    ): void => {
      for (const honest of outputs.flatMap(({ bytes }) => decodeEventReply(bytes) ?? [])) {
        const reply = honest.subscription === this.#subscriptions ? replica.tamper(honest) : undefined
        if (reply !== undefined) subscriber.handle({ _tag: "Reply", from: `r${index}`, reply })
      }
    }
    for (const replicas of this.partitions)
      for (const [index, one] of replicas.entries()) deliver(one, index, one.server.poll(one.served, nowMs))
    for (const output of subscriber.poll(nowMs)) {
      const { partition } = output
      if (output._tag === "Refresh") {
        subscriber.handle({ _tag: "Roster", partition, roster: this.roster })
        continue
      }
      if (output._tag === "Expand") {
        subscriber.handle({
          _tag: "Expanded",
          known: { ...this.logs(output.stated.partitions), hasSplit: true },
        })
        continue
      }
      const index = Number(output.replica.slice(1))
      const one = this.partitions[partition]?.[index]
      if (one !== undefined) deliver(one, index, one.server.handle(output.bytes, one.served, nowMs))
    }
  }
}
