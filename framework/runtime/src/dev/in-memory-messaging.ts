import { inspect } from "node:util"
import {
  type ActorDefinition,
  type ActorTable,
  type Action,
  type Injector,
  RUN_CANCEL_METHOD,
  RUN_STATUS_METHOD,
  usesWorkflows,
} from "@lockstep/actor"
import { ByteReader, ByteWriter, GroupName, Partition, printableLines } from "@lockstep/core"
import { type Delivery, failureOf, receivedMessageOf, TransactionalOutbox } from "@lockstep/replication"
import { InMemoryEventSource } from "../events/in-memory-event-source.ts"
import type { InMemoryCall, InMemoryResult } from "./in-memory-runners.ts"
import { InMemoryWorkflows } from "./in-memory-workflows.ts"
import { SkippedTime } from "../timing/clock-offsets.ts"
import { realTime, TIMER_MS_MAX } from "../timing/real-time.ts"

/** The parts of an in-memory client that its messages need. */
interface MessagingHost {
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  /** The group that each class would have in production. */
  readonly groups: ReadonlyMap<string, GroupName>
  readonly client: string
  /** The actors of the `stateMachine` classes. */
  readonly actors: ActorTable
  readonly injector: Injector
  readonly clock: () => number
  /** Returns the time, which never goes back. */
  now(): number
  run(
    call: Pick<InMemoryCall, "type" | "key" | "member" | "args" | "message" | "isWanted">,
    done: (result: InMemoryResult) => void,
  ): void
}

/** A test's clock can move without notice, so it is read at this interval while a timer is set or a run is open. */
const CLOCK_POLL_MS = 10

const RUN_METHODS = new Set([RUN_STATUS_METHOD.name, RUN_CANCEL_METHOD.name])

/** The messages, timers, events and runs of an in-memory client. One outbox serves all classes, as if they were linked. */
export class InMemoryMessaging {
  readonly events: InMemoryEventSource
  readonly outbox: TransactionalOutbox
  /** Undefined unless a class has a workflow. */
  readonly workflows: InMemoryWorkflows | undefined
  readonly #host: MessagingHost
  /** The deliveries that wait for their actors, or whose asynchronous handlers are running. */
  readonly #started = new WeakSet<Delivery>()
  readonly #skipped = new SkippedTime()
  /** Set from a fake alarm until the next call. The test is advancing its timers, and has skipped the time up to here. */
  #skippedToMs: number | undefined
  #isDelivering = false
  #isClosed = false
  #poll: NodeJS.Timeout | undefined
  #cancelAlarm: (() => void) | undefined

  constructor(host: MessagingHost) {
    const { definitions, client } = host
    const place = { group: GroupName("main"), partition: Partition(0), partitions: 1, logId: "memory" }
    this.#host = host
    const skipped = this.#skipped
    this.outbox = new TransactionalOutbox({
      ...place,
      quorum: 1,
      definitions,
      retainedFromMs: skipped.retainedFromMs,
    })
    this.events = new InMemoryEventSource({ log: this.outbox.events, definitions, client })
    if (usesWorkflows(definitions))
      this.workflows = new InMemoryWorkflows({
        ...host,
        outbox: this.outbox,
        skipped,
        onWork: () => this.deliver(),
      })
  }

  /** Returns the outcome of a call for a run's status or cancellation. Returns undefined for any other call. */
  answer(call: Pick<InMemoryCall, "type" | "key" | "member" | "args">): Uint8Array | undefined {
    this.#skippedToMs = undefined
    const { workflows } = this
    if (workflows === undefined || !RUN_METHODS.has(call.member)) return undefined
    const [writer, { client }] = [new ByteWriter(), this.#host]
    this.#step(() => workflows.engine.answer(writer, { ...call, client }, new ByteReader(call.args)))
    this.deliver()
    return writer.length > 0 ? writer.take() : undefined
  }

  /** Applies the actions of a caller's command, and delivers its messages. */
  record({ type, key }: Pick<InMemoryCall, "type" | "key">, actions: ReadonlyArray<Action>): void {
    this.#step(() => this.outbox.record({ type, key, trace: undefined, hops: 0 }, actions))
    this.deliver()
  }

  /** Fires the timers that are due, and starts every message that waits, including those that these send. */
  deliver(): void {
    if (this.#isDelivering || this.#isClosed) return
    this.#isDelivering = true
    try {
      if (this.#skippedToMs !== undefined && this.#host.clock() > this.#skippedToMs)
        this.#skipped.add(this.#skippedToMs, (this.#skippedToMs = this.#host.clock()))
      while (this.#startReady() || this.#fireTimers()) continue
    } finally {
      this.#isDelivering = false
    }
    this.#setAlarm()
    if (this.outbox.timers.size + this.outbox.runs.openCount === 0) return
    this.#poll ??= realTime
      .setTimeout(() => {
        this.#poll = undefined
        this.deliver()
      }, CLOCK_POLL_MS)
      .unref()
  }

  close(): void {
    this.#isClosed = true
    realTime.clearTimeout(this.#poll)
    this.#cancelAlarm?.()
    this.workflows?.close()
  }

  /** Sets a timer that a test may have faked, so that advancing its clock runs the work that becomes due. */
  #setAlarm(): void {
    this.#cancelAlarm?.()
    const { timers, runs } = this.outbox
    const dueMs = Math.min(timers.next?.dueMs ?? Infinity, runs.dueMs ?? Infinity)
    if (dueMs === Infinity || timers.size + runs.openCount === 0) return
    const leftMs = Math.ceil(dueMs - this.#host.clock())
    const ring = (): void => {
      if ("clock" in setTimeout && runs.openCount > 0) this.#skippedToMs ??= dueMs
      this.deliver()
    }
    const alarm = setTimeout(ring, leftMs > 0 ? Math.min(leftMs, TIMER_MS_MAX) : CLOCK_POLL_MS)
    this.#cancelAlarm = clearTimeout.bind(undefined, alarm.unref()) // the test may change clocks before then
  }

  /** Returns whether a timer or a run was due, or an effect has ended. */
  #fireTimers(): boolean {
    const { timers } = this.outbox
    const [timer, number] = [timers.next, this.outbox.lastNumber]
    const hasMoved = this.#step(() => this.outbox.scheduler.fireDue())
    return hasMoved || timers.next !== timer || this.outbox.lastNumber !== number
  }

  /** Returns whether a message has started. */
  #startReady(): boolean {
    let hasStarted = false
    for (const delivery of this.outbox.waiting()) {
      if (this.#started.has(delivery)) continue
      this.#started.add(delivery)
      hasStarted = true
      if (this.#handOverToRun(delivery)) continue
      const { type, key, member, args, senderType } = delivery.message
      // The handler and its `allow` list see the sender's real group.
      const message = receivedMessageOf({
        ...delivery,
        senderGroup: this.#host.groups.get(senderType) ?? delivery.senderGroup,
      })
      const isWanted = (): boolean => !this.#isClosed && this.outbox.isWaiting(delivery)
      this.#host.run(
        { type, key, member, args: Buffer.from(args), message, isWanted },
        ({ outcome, actions, thrown }) => {
          this.#step(
            () => this.outbox.complete(delivery, { actions, failure: failureOf(outcome), outcome }),
            thrown,
          )
          this.deliver()
        },
      )
    }
    return hasStarted
  }

  /** Returns false unless the message is a step's reply, or the cancellation of a child run. */
  #handOverToRun(delivery: Delivery): boolean {
    const { kind } = delivery.message
    if (kind !== "reply" && kind !== "cancel") return false
    this.#step(() => {
      this.workflows?.engine.handle(delivery)
      this.outbox.complete(delivery, { actions: undefined, failure: undefined })
    })
    return true
  }

  /** Returns whether a run was due. No operator looks at the dead letters of a test, so they go to stderr. */
  #step(change: () => void, thrown?: unknown): boolean {
    const nowMs = Math.floor(this.#host.now())
    const isRunDue = (this.outbox.runs.dueMs ?? Infinity) <= nowMs
    this.outbox.begin(nowMs)
    this.workflows?.begin(nowMs)
    change()
    this.workflows?.end()
    for (const {
      delivery: { message },
      code,
      detail,
    } of this.outbox.seal())
      process.stderr.write(
        printableLines(
          `A message from ${message.senderType} to ${message.type}/${message.member} failed with ${code}, and is now a dead letter. ${thrown === undefined ? detail.replaceAll(/\p{Cc}/gu, " ") : inspect(thrown)}\n`,
        ),
      )
    this.events.afterStep()
    return isRunDue
  }
}
