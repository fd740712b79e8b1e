import {
  type ActorTable,
  type Action,
  type CommandObserver,
  type CommandPosition,
  commandIdentityOf,
  isObserved,
  type PartitionFacts,
  answersRefusedMessages,
  type Stopwatch,
} from "@lockstep/actor"
import { ByteWriter, sliceOf, invariant } from "@lockstep/core"
import { failureOf } from "../../outbox/failure.ts"
import { type Delivery, receivedMessageOf } from "../../outbox/inbox.ts"
import type { DeliveryResult, TransactionalOutbox } from "../../outbox/outbox.ts"
import type { WorkflowEngine } from "../../messaging/workflow/workflow-engine.ts"
import { type ExecutionGate } from "./execution-gate.ts"

// Replicas store the texts in this file in dead letters. Change these texts only with `SEMANTICS_VERSION`.

/** The log entry at which messages execute. `observer` and `stopwatch` are undefined while it is replayed. */
export interface MessageEntry extends Pick<CommandPosition, "log" | "seq" | "nowMs" | "secret"> {
  /** The version of the execution rules. */
  readonly semantics: number
  readonly observer: CommandObserver | undefined
  readonly stopwatch: Stopwatch | undefined
}

const HANDLED: DeliveryResult = { actions: undefined, failure: undefined }

/** Executes the messages that wait in a partition's inbox. */
export class MessageExecutor {
  readonly #actors: ActorTable
  readonly #outbox: TransactionalOutbox
  readonly #gate: ExecutionGate
  readonly #facts: PartitionFacts
  readonly #workflows: WorkflowEngine
  readonly #outcome = new ByteWriter(1024)

  constructor(parts: {
    readonly actors: ActorTable
    readonly outbox: TransactionalOutbox
    readonly gate: ExecutionGate
    readonly facts: PartitionFacts
    readonly workflows: WorkflowEngine
  }) {
    this.#actors = parts.actors
    this.#outbox = parts.outbox
    this.#gate = parts.gate
    this.#facts = parts.facts
    this.#workflows = parts.workflows
  }

  /**
   * Executes the messages of `takeReady(countMax)`, including those that their handlers send, for as long as
   * `hasBudget` allows another after so many. Returns their number.
   */
  run(countMax: number, entry: MessageEntry, hasBudget: (count: number) => boolean): number {
    let count = 0
    for (const delivery of this.#outbox.takeReady(countMax)) {
      this.#outbox.complete(
        delivery,
        this.#workflows.handle(delivery) ? HANDLED : this.#execute(delivery, entry),
      )
      invariant(
        !this.#outbox.isWaiting(delivery),
        "a message leaves the inbox, even if its handler has failed",
      )
      if (!hasBudget(++count)) break
    }
    return count
  }

  #execute(delivery: Delivery, entry: MessageEntry): DeliveryResult {
    const { log, seq, nowMs, secret, semantics, observer, stopwatch } = entry
    const { type, key, member, args, trace } = delivery.message
    const message = receivedMessageOf(delivery)
    const target = this.#actors.find(type, member, semantics, message)
    if (typeof target === "string")
      return {
        actions: undefined,
        failure: { code: target, detail: `this group hosts no ${type}/${member}` },
      }
    const refusal = this.#actors.admission.screen({
      type,
      key,
      member,
      caller: "",
      message,
      definition: target.definition,
      gate: this.#gate,
    })
    const { routes } = this.#outbox
    const position = {
      log,
      seq,
      index: 0,
      nowMs,
      caller: "",
      session: 0,
      number: 0,
      routes,
      message,
      observer,
      facts: this.#facts,
      secret,
      backlog: this.#outbox.runLimitOf(target.definition, target.member),
      hasOpenRuns: this.#outbox.runs.hasOpen(delivery.message),
    }
    const command = { key, ...sliceOf(args) }
    const writer = this.#outcome
    writer.reset()
    if (refusal !== undefined) {
      this.#actors.refuse(writer, refusal, target, command, position)
      const outcome = writer.view()
      return {
        actions: undefined,
        failure: failureOf(outcome),
        ...(answersRefusedMessages(target) && { outcome }),
      }
    }
    const execute = (): ReadonlyArray<Action> | undefined =>
      this.#actors.execute(writer, target, command, position)
    const lap = stopwatch?.start()
    const observation =
      observer !== undefined && isObserved(observer, target.definition.type, key, member, trace, nowMs)
        ? observer.begin({ ...commandIdentityOf(target, key, position), trace, orderedMs: nowMs })
        : undefined
    const actions = observation === undefined ? execute() : observation.run(execute)
    const outcome = writer.view()
    lap?.(type, target.member, outcome)
    observation?.end(outcome)
    return { actions, failure: failureOf(outcome), outcome }
  }
}
