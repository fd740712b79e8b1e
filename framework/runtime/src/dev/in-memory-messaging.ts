import { inspect } from "node:util"
import { type ActorDefinition, type CommandEffect, defineActor } from "@lockstep/actor"
import { GroupName, Partition } from "@lockstep/core"
import { type Delivery, failureOf, receivedMessageOf, TransactionalOutbox } from "@lockstep/replication"
import { InMemoryEventSource } from "../events/in-memory-event-source.ts"
import type { GroupAssignment } from "../group/class-split.ts"
import type { InMemoryCall, InMemoryResult } from "./in-memory-runners.ts"

/** The parts of an in-memory client that its messages need. */
interface MessagingHost {
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  /** The groups that the classes would have in production. */
  readonly groups: GroupAssignment
  readonly client: string
  /** Returns the time, which never goes back. */
  now(): number
  run(
    call: Pick<InMemoryCall, "type" | "key" | "member" | "args" | "message" | "isWanted">,
    done: (result: InMemoryResult) => void,
  ): void
}

/** A test's clock can move without notice, so it is read at this interval while a timer is set. */
const CLOCK_POLL_MS = 10

/** The messages, timers and events of an in-memory client. One outbox serves all classes, as if they were linked. */
export class InMemoryMessaging {
  readonly events: InMemoryEventSource
  readonly #outbox: TransactionalOutbox
  readonly #host: MessagingHost
  readonly #groupOfClass: ReadonlyMap<string, GroupName>
  /** The deliveries that wait for their actors, or whose asynchronous handlers are running. */
  readonly #started = new WeakSet<Delivery>()
  #isDelivering = false
  #isClosed = false
  #poll: NodeJS.Timeout | undefined

  constructor(host: MessagingHost) {
    const { definitions, client, groups } = host
    const place = { group: GroupName("main"), partition: Partition(0), partitions: 1, logId: "memory" }
    this.#host = host
    this.#outbox = new TransactionalOutbox({ ...place, quorum: 1, definitions })
    this.events = new InMemoryEventSource({ log: this.#outbox.events, definitions, client })
    this.#groupOfClass = new Map(
      [...groups].flatMap(([group, classes]) =>
        classes.map((one) => [defineActor(one).type, GroupName(group)]),
      ),
    )
  }

  get routes(): InMemoryCall["routes"] {
    return this.#outbox.routes
  }

  /** Applies the effects of a caller's command, and delivers its messages. */
  record({ type, key }: Pick<InMemoryCall, "type" | "key">, effects: ReadonlyArray<CommandEffect>): void {
    this.#step(() => this.#outbox.record({ type, key, trace: undefined, hops: 0 }, effects))
    this.deliver()
  }

  /** Fires the timers that are due, and starts every message that waits, including those that these send. */
  deliver(): void {
    if (this.#isDelivering || this.#isClosed) return
    this.#isDelivering = true
    try {
      while (this.#startReady() || this.#fireTimers()) continue
    } finally {
      this.#isDelivering = false
    }
    if (this.#outbox.timers.size === 0 || this.#poll !== undefined) return
    this.#poll = setTimeout(() => {
      this.#poll = undefined
      this.deliver()
    }, CLOCK_POLL_MS).unref()
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#poll)
  }

  /** Returns whether a timer was due. */
  #fireTimers(): boolean {
    const before = this.#outbox.timers.next
    this.#step(() => this.#outbox.fireTimers())
    return this.#outbox.timers.next !== before
  }

  /** Returns whether a message has started. */
  #startReady(): boolean {
    let hasStarted = false
    for (const delivery of this.#outbox.ready()) {
      if (this.#started.has(delivery)) continue
      this.#started.add(delivery)
      hasStarted = true
      const { type, key, member, args, senderType } = delivery.message
      // The handler and its `allow` list see the sender's real group.
      const message = receivedMessageOf({
        ...delivery,
        senderGroup: this.#groupOfClass.get(senderType) ?? delivery.senderGroup,
      })
      const isWanted = (): boolean => !this.#isClosed && this.#outbox.isWaiting(delivery)
      this.#host.run(
        { type, key, member, args: Buffer.from(args), message, isWanted },
        ({ outcome, effects, thrown }) => {
          this.#step(() => this.#outbox.complete(delivery, { effects, failure: failureOf(outcome) }), thrown)
          this.deliver()
        },
      )
    }
    return hasStarted
  }

  /** No operator looks at the dead letters of a test, so they go to stderr. */
  #step(change: () => void, thrown?: unknown): void {
    this.#outbox.begin(this.#host.now())
    change()
    for (const {
      delivery: { message },
      code,
      detail,
    } of this.#outbox.seal())
      process.stderr.write(
        `A message from ${message.senderType} to ${message.type}/${message.member} failed with ${code}, and is now a dead letter. ${thrown === undefined ? detail.replaceAll(/\p{Cc}/gu, " ") : inspect(thrown)}\n`,
      )
    this.events.afterStep()
  }
}
