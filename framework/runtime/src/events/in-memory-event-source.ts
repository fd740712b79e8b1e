import type { ActorDefinition } from "@lockstep/actor"
import { ClientId, initialRoster, Partition, ReplicaId } from "@lockstep/core"
import {
  decodeEventReply,
  DEFAULT_CLIENT_LIMITS,
  EventServer,
  type EventServerOutput,
  type KnownPartitions,
  type ServedEvents,
} from "@lockstep/replication"
import { type EventLink, type EventListener, type EventSource, OTHER_SUBSCRIPTIONS } from "./event-source.ts"
import { realTime } from "../timing/real-time.ts"

/** Serves the events of an outbox in this process, as if every voter of one partition had that outbox. */
export class InMemoryEventSource implements EventSource {
  readonly client: ClientId
  readonly known: KnownPartitions
  readonly deadlineMs = DEFAULT_CLIENT_LIMITS.deadlineMs
  readonly #served: ServedEvents
  readonly #servers: ReadonlyMap<ReplicaId, EventServer>
  readonly #listeners = new Map<number, EventListener>()

  constructor(options: {
    readonly log: ServedEvents["log"]
    readonly definitions: ReadonlyMap<string, ActorDefinition>
    /** The client id that `allow` lists are checked against. */
    readonly client: string
  }) {
    const { log, definitions } = options
    const sizes = Array.from(definitions.values(), ({ mode }) => mode.replicas)
    const voters = Array.from({ length: Math.max(1, ...sizes) }, (_, index) => ReplicaId(`r${index}`))
    const served = { partition: Partition(0), logId: LOG_ID, definitions, callers: "named" } as const
    this.client = ClientId(options.client)
    this.known = { logIds: [LOG_ID], rosters: [initialRoster(voters)] }
    this.#served = { log, position: 0, committed: 0, epoch: 1 }
    this.#servers = new Map(voters.map((voter) => [voter, new EventServer(served)]))
  }

  /** Call it after each `seal()` of the outbox. */
  afterStep(): void {
    for (const [voter, server] of this.#servers)
      if (server.held > 0) this.#deliver(voter, server.poll(this.#served, realTime.performance.now()))
  }

  votesFor(): number {
    return 1
  }

  defer(task: () => void): void {
    realTime.queueMicrotask(task)
  }

  open(subscription: number, listener: EventListener): EventLink {
    this.#listeners.set(subscription, listener)
    return {
      carryOut: (output) => {
        if (output._tag !== "Poll") return
        const server = this.#servers.get(output.replica)
        this.#deliver(
          output.replica,
          server?.handle(output.bytes, this.#served, realTime.performance.now()) ?? [],
        )
      },
      close: () => void this.#listeners.delete(subscription),
    }
  }

  #deliver(from: ReplicaId, outputs: ReadonlyArray<EventServerOutput>): void {
    for (const reply of outputs.flatMap(({ bytes }) => decodeEventReply(bytes) ?? []))
      realTime.queueMicrotask(() => {
        const listener = this.#listeners.get(reply.subscription) ?? this.#listeners.get(OTHER_SUBSCRIPTIONS)
        listener?.handle({ _tag: "Reply", from, reply })
      })
  }
}

const LOG_ID = "memory"
