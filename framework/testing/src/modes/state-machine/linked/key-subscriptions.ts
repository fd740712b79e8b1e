import { CLIENT_CAPABILITY_MARKS, ClientId, decode } from "@lockstep/core"
import {
  decodeEventReply,
  type EventReply,
  EventServer,
  type EventServerOutput,
  KeySubscriber,
  type ReplicaProtocol,
  servedEventsOf,
  type SubscriberInput,
  type SubscriberOutput,
  Watcher,
} from "@lockstep/replication"
import { Alarm } from "../../../scheduler/alarm.ts"
import { Random } from "../../../scheduler/random.ts"
import { definitionsOf } from "../../../workloads/workload.ts"
import type { LinkedPartition } from "./partition.ts"
import { ACCOUNTS } from "./workload.ts"

const RESTART_MEAN_MS = 3000
const LOSS_RATE = 0.1

/**
 * One client with a subscription to each account of an unpartitioned class. While faults last, its subscriptions
 * restart from their cursors, and its messages are lost and reordered. Liars omit and repeat events.
 */
export class KeySubscriptions {
  readonly type: string
  readonly events = new Map<string, Array<unknown>>()
  error: Error | undefined
  readonly #world: LinkedPartition["world"]
  readonly #random: Random
  readonly #watcher: Watcher
  /** A server is lost together with its protocol instance. */
  readonly #servers = new WeakMap<ReplicaProtocol, EventServer>()
  #ids = 0
  readonly #alarm: Alarm

  constructor(type: string, { world, eventService }: LinkedPartition) {
    this.type = type
    this.#world = world
    this.#alarm = new Alarm(world.schedule, "the watcher wakes", () => this.#step())
    this.#random = new Random(`key subscribers ${world.scenario.seed}`)
    const client = {
      client: ClientId(`watcher--${CLIENT_CAPABILITY_MARKS}`),
      type,
      nextId: () => ++this.#ids,
    }
    this.#watcher = new Watcher({ ...world.scenario.place, ...client, roster: world.operator.copy })
    eventService.onStep = (index, protocol) => {
      const server = this.#servers.get(protocol)
      if (server !== undefined && server.held > 0)
        this.#reply(index, server.poll(servedEventsOf(protocol.status), world.schedule.nowMs))
    }
  }

  start(): void {
    for (const { type, key } of ACCOUNTS) if (type === this.type) this.#subscribe(key, "oldest")
  }

  #subscribe(key: string, after: string): void {
    const { scenario, schedule, mode } = this.#world
    let cursor = after
    const onChange = (): void => {
      for (let next = subscriber.take(); next !== undefined; next = subscriber.take()) {
        this.events.set(key, [...(this.events.get(key) ?? []), decode(next.event)])
        cursor = next.cursor
      }
      this.error ??= subscriber.error
      subscriber.ask()
    }
    const group = { watcher: this.#watcher, logIds: [scenario.place.logId], quorumOf: () => mode.quorum }
    const subscriber = new KeySubscriber({ ...group, type: this.type, key, after, onChange })
    subscriber.ask()
    this.#step()
    const lifeMs = this.#random.exponential(RESTART_MEAN_MS)
    schedule.after(0.8 * lifeMs, "a key's cursor advances", () => {
      subscriber.advance((later) => (cursor = later))
      this.#step()
    })
    schedule.after(lifeMs, "a key's subscriber restarts", () => {
      if (this.#world.healedAtMs > 0) return
      subscriber.withdraw()
      this.#subscribe(key, cursor)
    })
  }

  #step(input?: SubscriberInput): void {
    const { schedule } = this.#world
    if (input !== undefined) this.#watcher.handle(input, schedule.nowMs)
    for (const output of this.#watcher.poll(schedule.nowMs)) this.#send(() => this.#arrive(output))
    this.#alarm.set(this.#watcher.dueMs + 1)
  }

  #send(deliver: () => void): void {
    const { schedule, healedAtMs } = this.#world
    if (healedAtMs === 0 && this.#random.chance(LOSS_RATE)) return
    const isLate = healedAtMs === 0 && this.#random.chance(LOSS_RATE)
    schedule.after(isLate ? this.#random.exponential(100) : 5, "a watch's message arrives", deliver)
  }

  #arrive(output: SubscriberOutput): void {
    const { replicas, operator, scenario, workload, schedule } = this.#world
    if (output._tag === "Refresh") return this.#step({ ...output, _tag: "Roster", roster: operator.copy })
    if (output._tag === "Expand") return
    const index = replicas.findIndex(({ replica }) => replica === output.replica)
    const protocol = replicas[index]?.isUp === true ? replicas[index].protocol : undefined
    if (protocol === undefined) return
    const server =
      this.#servers.get(protocol) ??
      new EventServer({ ...scenario.place, definitions: definitionsOf(workload) })
    this.#servers.set(protocol, server)
    this.#reply(index, server.handle(output.bytes, servedEventsOf(protocol.status), schedule.nowMs))
  }

  #reply(index: number, outputs: ReadonlyArray<EventServerOutput>): void {
    const { replicas, scenario, healedAtMs } = this.#world
    const from = replicas[index]?.replica ?? ""
    const isLiar = scenario.liars.some(({ replica, heirOf }) => replica === index && heirOf === undefined)
    const isLying = isLiar && !(scenario.liarsReform && healedAtMs > 0)
    for (const reply of outputs.flatMap(({ bytes }) => decodeEventReply(bytes) ?? []))
      this.#send(() => this.#step({ _tag: "Reply", from, reply: isLying ? this.#distort(reply) : reply }))
  }

  #distort(reply: EventReply): EventReply {
    if (reply._tag !== "Answers") return reply
    const answers = reply.answers.map(([id, answer]) => {
      if (answer._tag !== "Events") return [id, answer] as const
      const events = this.#random.pick([answer.events.slice(1), [...answer.events, ...answer.events]])
      return [id, { ...answer, events }] as const
    })
    return { ...reply, answers, quiet: reply.quiet + 1000 }
  }
}
