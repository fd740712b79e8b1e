import type { ActorDefinition, Observation, Observer, TracedCommand } from "@lockstep/actor"
import { type ClientId, digest } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import {
  type Attributes,
  context,
  type Context,
  createContextKey,
  ROOT_CONTEXT,
  type Span,
  SpanKind,
  trace,
} from "@opentelemetry/api"
import { Afterwards, type Started } from "./unsampled/afterwards.ts"
import { admitSpan, admitTracer, within } from "./in-commands.ts"
import { ATTRIBUTES, MESSAGING_SYSTEM, SCOPE, SPANS } from "../names.ts"
import { aboutPlace, destinationOf, type Place } from "../place.ts"
import type { Replications } from "./replications.ts"
import { contextOf } from "./traceparent.ts"

/** Creates the `process` and `apply` spans for the traced commands that one replica executes. */
export class Executions implements Observer {
  readonly #destination: string
  readonly #about: Attributes
  readonly #afterwards: Afterwards
  readonly #replications: Replications
  readonly #traceKeys: boolean

  constructor({ mode, definitions, build, traceKeys, ...place }: Executed, replications: Replications) {
    this.#traceKeys = traceKeys
    this.#replications = replications
    const { template, destination } = destinationOf(mode, place)
    this.#destination = destination
    this.#about = {
      [ATTRIBUTES.messagingSystem]: MESSAGING_SYSTEM,
      [ATTRIBUTES.messagingOperation]: "process",
      [ATTRIBUTES.messagingOperationType]: "process",
      [ATTRIBUTES.messagingTemplate]: template,
      [ATTRIBUTES.messagingDestination]: this.#destination,
      ...aboutPlace(place),
      [ATTRIBUTES.mode]: mode.kind,
      [ATTRIBUTES.build]: build.slice(0, 8),
    }
    this.#afterwards = new Afterwards(
      (type, member) => definitions.get(type)?.members.has(member) === true,
      (command, startTime) => this.#start(command, startTime),
    )
  }

  unseen<Result>(command: () => Result): Result {
    return context.with(UNTRACED, command)
  }

  begin(command: TracedCommand): Observation {
    const started = this.#start(command)
    return started === undefined ? UNSEEN : new Running(started)
  }

  batchBegins(seq: number, orderedMs: number): void {
    this.#afterwards.batchBegins(seq, orderedMs)
  }

  batchEnds(outcomes: Uint8Array, count: number): void {
    this.#afterwards.batchEnds(outcomes, count)
  }

  /** Handles a client's request to trace unsampled commands after a dissent. See {@link RetroactiveSpans}. */
  hear(notice: Uint8Array, answer: (to: ClientId, bytes: Uint8Array) => void): void {
    this.#afterwards.hear(notice, answer)
  }

  /** Starts a command's spans. `startTime` is in Unix epoch milliseconds and defaults to now. */
  #start(
    { trace: sent, type, member, key, seq, orderedMs, kind }: Placed,
    startTime?: number,
  ): Started | undefined {
    const parent = contextOf(sent)
    if (parent === undefined) return undefined
    const attributes: Attributes = { ...this.#about }
    if (seq > 0) attributes[ATTRIBUTES.logSeq] = seq
    if (this.#traceKeys && key !== undefined) attributes[ATTRIBUTES.actorKey] = key
    if (orderedMs !== undefined)
      attributes[ATTRIBUTES.applyLag] = Math.max(0, (startTime ?? Date.now()) - orderedMs) / 1000
    const tracer = trace.getTracer(SCOPE)
    admitTracer(tracer)
    const time = startTime === undefined ? {} : { startTime }
    const process = tracer.startSpan(
      SPANS.process(this.#destination),
      { kind: SpanKind.CONSUMER, attributes, ...time },
      parent,
    )
    if (kind === "command") this.#replications.executing(sent, trace.setSpan(parent, process))
    const apply = tracer.startSpan(
      SPANS.apply(type, member),
      { kind: SpanKind.INTERNAL, ...time },
      trace.setSpan(parent, process),
    )
    return { process, apply: admitSpan(apply), inside: trace.setSpan(parent, apply) }
  }
}

/** The replica to trace and the actor classes it hosts. */
type Executed = Place & {
  readonly mode: ReplicationMode
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  /** The digest of the replica's build. */
  readonly build: string
  /** Whether spans include the actor's key. */
  readonly traceKeys: boolean
}

/** A command to create spans for. The actor key is unknown if the command is traced retroactively. */
type Placed = Omit<TracedCommand, "key"> & Partial<Pick<TracedCommand, "key">>

class Running implements Observation {
  readonly span: string | undefined
  readonly #process: Span
  readonly #apply: Span
  readonly #context: Context

  constructor({ process, apply, inside }: Started) {
    this.span = process.isRecording() ? process.spanContext().spanId : undefined
    this.#process = process
    this.#apply = apply
    this.#context = inside
  }

  run<Result>(command: () => Result): Result {
    return within(this.#context, command)
  }

  end(outcome: Uint8Array): void {
    this.#apply.end()
    this.#process.setAttribute(ATTRIBUTES.outputDigest, digest(outcome))
    this.#process.end()
  }
}

/**
 * A context that suppresses span creation. Without it, each span created by an untraced command would start
 * its own trace. The key is the one that `@opentelemetry/core` uses.
 */
const UNTRACED = ROOT_CONTEXT.setValue(
  createContextKey("OpenTelemetry SDK Context Key SUPPRESS_TRACING"),
  true,
)

/** Used for a command whose caller sent no valid trace context. */
const UNSEEN: Observation = {
  span: undefined,
  run: (command) => context.with(UNTRACED, command),
  end: () => undefined,
}
