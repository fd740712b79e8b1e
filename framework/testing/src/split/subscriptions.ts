import {
  CLIENT_CAPABILITY_MARKS,
  ClientId,
  decode,
  invariant,
  type Partitioning,
  partitionOf,
} from "@lockstep/core"
import {
  EventSubscriber,
  KeySubscriber,
  type KnownPartitions,
  statedCountOf,
  type SubscriberInput,
  type SubscriberOutput,
  type VotedEvent,
  Watcher,
} from "@lockstep/replication"
import { Alarm } from "../scheduler/alarm.ts"
import { Random } from "../scheduler/random.ts"
import type { World } from "../simulator/world.ts"
import type { ActorName } from "../workloads/payments.ts"
import { SUBSCRIBER } from "../simulator/event-service.ts"
import type { SimulatedGroup } from "./group.ts"
import { witnessesOf } from "./partition.ts"
import { accountsOf } from "./workload.ts"

const RESTART_MEAN_MS = 3000
const CLIENT = ClientId(`${SUBSCRIBER}--${CLIENT_CAPABILITY_MARKS}`)

/** A read model. It stores its cursor with its data. */
interface ReadModel {
  readonly accounts: ReadonlyArray<ActorName>
  /** The events that have been read, by key. */
  readonly events: Map<string, Array<unknown>>
  cursor: string
  error?: Error | undefined
}

/** A process that subscribes to a group's accounts, and to one of them by its key. It restarts while faults last. */
export class SplitSubscriptions {
  readonly models: readonly [ofClass: ReadModel, ofKey: ReadModel]
  readonly #world: World
  readonly #group: SimulatedGroup
  readonly #random: Random
  readonly #account: ActorName
  #known: KnownPartitions = { logIds: [], rosters: [] }
  #running:
    | {
        readonly id: number
        readonly ofClass: EventSubscriber
        readonly ofKey: KeySubscriber
        watcher: Watcher
      }
    | undefined
  #ids = 0
  readonly #alarm: Alarm

  constructor(world: World, group: SimulatedGroup) {
    const accounts = accountsOf(group.name)
    this.#world = world
    this.#alarm = new Alarm(world.schedule, "the subscriber wakes", () => this.#step(undefined))
    this.#group = group
    this.#random = new Random(`subscriber ${world.scenario.seed}`)
    this.#account = this.#random.pick(accounts)
    this.models = [modelOf(accounts), modelOf([this.#account])]
    for (const { events } of group.partitions)
      events.onReply = (from, reply) => this.#step({ _tag: "Reply", from, reply })
  }

  start(): void {
    const [{ schedule }, { mode, plan }, [ofClass, ofKey]] = [this.#world, this.#group, this.models]
    this.#known = this.#read({ partitions: this.#group.readPublished(), tags: plan.tags })
    const common = { ...this.#account, ...this.#known, quorumOf: () => witnessesOf(mode) }
    const [id, watcher] = [++this.#ids, this.#createWatcher()]
    this.#running = {
      id,
      watcher,
      ofClass: new EventSubscriber({ ...common, client: CLIENT, subscription: id, after: ofClass.cursor }),
      ofKey: new KeySubscriber({ ...common, watcher, after: ofKey.cursor }),
    }
    this.#step(undefined)
    schedule.after(this.#random.exponential(RESTART_MEAN_MS), "the subscriber restarts", () => {
      if (this.#world.healedAtMs === 0 && this.models.every(({ error }) => error === undefined)) this.start()
    })
  }

  #step(input: SubscriberInput | undefined): void {
    if (this.#running === undefined) return
    const [{ id, ofClass, ofKey, watcher }, { schedule }] = [this.#running, this.#world]
    if (input !== undefined && (input._tag !== "Reply" || input.reply.subscription === id))
      ofClass.handle(input)
    if (input !== undefined) watcher.handle(input, schedule.nowMs)
    drain(ofClass, this.models[0])
    drain(ofKey, this.models[1])
    ofKey.ask()
    for (const output of [...ofClass.poll(schedule.nowMs), ...watcher.poll(schedule.nowMs)])
      this.#carryOut(output)
    this.#alarm.set(Math.max(schedule.nowMs, Math.min(ofClass.dueMs, watcher.dueMs)) + 1)
  }

  #carryOut(output: SubscriberOutput): void {
    const { partition } = output
    const to = this.#group.partitions[partition]
    invariant(to !== undefined, "a subscriber reads only partitions that exist")
    if (output._tag === "Poll") return to.events.sendPoll(output.replica, output.bytes)
    to.world.network.send("log", SUBSCRIBER, "metadata", "datagram", () => {
      if (to.world.log.isUnavailable) return
      if (output._tag === "Expand") this.#expand(output.stated)
      else this.#step({ _tag: "Roster", partition, roster: to.world.operator.readCopy().roster })
    })
  }

  #expand(stated: Partitioning): void {
    const running = this.#running
    const hasLogs = this.#group.partitions.slice(0, stated.partitions).every(({ hasLog }) => hasLog)
    if (running === undefined || !hasLogs || stated.partitions <= (statedCountOf(this.#known) ?? 0)) return
    const partitions = Math.max(stated.partitions, this.#known.logIds.length)
    this.#world.count("split: a subscriber follows")
    this.#known = { ...this.#read({ ...stated, partitions }), hasSplit: true }
    running.watcher = this.#createWatcher()
    running.ofKey.follow(running.watcher, this.#known)
    this.#step({ _tag: "Expanded", known: this.#known })
  }

  #read({ partitions, tags }: Partitioning): KnownPartitions {
    const worlds = this.#group.partitions.slice(0, partitions).map(({ world }) => world)
    return {
      logIds: worlds.map(({ scenario }) => scenario.place.logId),
      rosters: worlds.map(({ operator }) => operator.readCopy().roster),
      tags,
      hasSplit: partitions > this.#group.plan.created,
    }
  }

  #createWatcher(): Watcher {
    const { logIds, rosters, tags } = this.#known
    const partition = partitionOf(this.#account, { partitions: logIds.length, tags })
    const [logId, roster] = [logIds[partition], rosters[partition]]
    invariant(logId !== undefined && roster !== undefined, "each partition has a log and a roster")
    const place = {
      type: this.#account.type,
      partition,
      logId,
      roster,
      partitions: statedCountOf(this.#known),
    }
    return new Watcher({ ...place, client: CLIENT, nextId: () => ++this.#ids })
  }
}

function modelOf(accounts: ReadonlyArray<ActorName>): ReadModel {
  return { accounts, events: new Map(), cursor: "oldest" }
}

function drain(
  subscriber: { take(): VotedEvent | undefined; readonly error: Error | undefined },
  model: ReadModel,
): void {
  for (let next = subscriber.take(); next !== undefined; next = subscriber.take()) {
    model.events.set(next.key, [...(model.events.get(next.key) ?? []), decode(next.event)])
    model.cursor = next.cursor
  }
  model.error = subscriber.error
}
