import { CLIENT_CAPABILITY_MARKS, ClientId, decode } from "@lockstep/core"
import { EventSubscriber, type SubscriberInput, type SubscriberOutput } from "@lockstep/replication"
import { Alarm } from "../../../scheduler/alarm.ts"
import { Random } from "../../../scheduler/random.ts"
import type { World } from "../../../simulator/world.ts"
import { SUBSCRIBER } from "../../../simulator/event-service.ts"
import type { LinkedPartition } from "./partition.ts"

const RESTART_MEAN_MS = 3000

/** A read model of one class's events. It stores its cursor with its data, and restarts while faults last. */
export class SimulatedSubscription {
  readonly type: string
  /** The events that have been read, by the key of their actor. */
  readonly events = new Map<string, Array<unknown>>()
  readonly #partitions: ReadonlyArray<LinkedPartition>
  readonly #world: World
  readonly #random: Random
  #subscriber: EventSubscriber | undefined
  #cursor = "oldest"
  #starts = 0
  readonly #alarm: Alarm

  /** `partitions` are those of the class's group, and `world` is any of them. */
  constructor(type: string, partitions: ReadonlyArray<LinkedPartition>, world: World) {
    this.type = type
    this.#partitions = partitions
    this.#world = world
    this.#alarm = new Alarm(world.schedule, "the subscriber wakes", () => this.#step(undefined))
    this.#random = new Random(`subscriber ${type} ${world.scenario.seed}`)
    for (const { eventService } of partitions)
      eventService.onReply = (from, reply) => {
        if (reply.subscription === this.#starts) this.#step({ _tag: "Reply", from, reply })
      }
  }

  get error(): Error | undefined {
    return this.#subscriber?.error
  }

  start(): void {
    const worlds = this.#partitions.map(({ world }) => world)
    this.#subscriber = new EventSubscriber({
      type: this.type,
      after: this.#cursor,
      client: ClientId(`${SUBSCRIBER}--${CLIENT_CAPABILITY_MARKS}`),
      subscription: ++this.#starts,
      logIds: worlds.map(({ scenario }) => scenario.place.logId),
      rosters: worlds.map(({ operator }) => operator.copy),
      quorumOf: () => this.#world.mode.quorum,
    })
    this.#step(undefined)
    this.#world.schedule.after(this.#random.exponential(RESTART_MEAN_MS), "the subscriber restarts", () => {
      if (this.#world.healedAtMs === 0 && this.error === undefined) this.start()
    })
  }

  #step(input: SubscriberInput | undefined): void {
    const [subscriber, { schedule }] = [this.#subscriber, this.#world]
    if (subscriber === undefined) return
    if (input !== undefined) subscriber.handle(input)
    for (let next = subscriber.take(); next !== undefined; next = subscriber.take()) {
      this.events.set(next.key, [...(this.events.get(next.key) ?? []), decode(next.event)])
      this.#cursor = next.cursor
    }
    for (const output of subscriber.poll(schedule.nowMs)) this.#carryOut(output)
    this.#alarm.set(subscriber.dueMs + 1)
  }

  #carryOut(output: SubscriberOutput): void {
    const { partition } = output
    const to = this.#partitions[partition]
    if (output._tag === "Poll") return to?.eventService.sendPoll(output.replica, output.bytes)
    to?.world.network.send("log", SUBSCRIBER, "roster", "datagram", () => {
      if (!to.world.log.isUnavailable)
        this.#step({ _tag: "Roster", partition, roster: to.world.operator.copy })
    })
  }
}
