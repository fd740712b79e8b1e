import {
  bareTraceOf,
  handlerTraceOf,
  splitTrace,
  type ReceivedMessage,
  senderNameOf,
  type TracedCommand,
} from "@lockstep/actor"
import { decodeOutcomes, isSuccessOutcome } from "@lockstep/core"
import {
  type Attributes,
  type Link,
  type Span,
  type SpanContext,
  SpanKind,
  SpanStatusCode,
} from "@opentelemetry/api"
import { errorTypeOf } from "../call-attributes.ts"
import { ACTOR_MESSAGING_SYSTEM, ATTRIBUTES, SPANS } from "../names.ts"
import { RecentMap } from "./recent-map.ts"
import type { DerivedSpan } from "./derived-span.ts"
import { parseTraceparent, spanIdOf } from "./traceparent.ts"

/** Describes the CONSUMER span of a message or a timer. */
interface HandlerSpan {
  readonly name: string
  /** The trace context of the span's parent. */
  readonly parent: string
  readonly attributes: Attributes
  readonly links: Array<Link>
  /** The parent, unless that is a step or the sender's rules have none. Without `endMs`, it ends with the handler. */
  readonly cause: (Omit<DerivedSpan, "endMs"> & { readonly endMs?: number }) | undefined
}

/** One replica's execution of a command. `trace` is the context under which it ran, which its messages carry. */
interface Execution extends Pick<TracedCommand, "trace" | "type"> {
  readonly replica: string
  readonly key: string | undefined
}

/** Replicas store equal messages, so a message cannot name its sender's span. All groups of a process share this map. */
const senders = new RecentMap<{ readonly span: SpanContext; readonly startMs: number }>(4096)

export function rememberSender(execution: Execution, span: Span): void {
  senders.set(keyOf(execution), { span: span.spanContext(), startMs: Date.now() })
}

function keyOf({ replica, trace, type, key }: Execution): string {
  return [replica, spanIdOf(trace), type, key].join(" ")
}

/**
 * The handler links to the sender's span on the same replica, or else to that span's parent. The receiver makes the
 * `send` span, so a sender that dies with unexported spans does not take it along.
 */
export function handlerSpanOf(
  {
    trace,
    type,
    member,
    replica,
  }: Pick<TracedCommand, "trace" | "type" | "member"> & Pick<Execution, "replica">,
  message: ReceivedMessage,
): HandlerSpan {
  const operation = isTimer(message) ? "fire" : "process"
  const [destination, isRecurring] = [SPANS.call(type, member), message.kind === "recurring"]
  const [parent, nowMs] = [handlerTraceOf(trace, message), Date.now()]
  const sender = senders.get(keyOf({ ...message.sender, replica, trace }))
  const origin = parent === trace ? undefined : (sender?.span ?? parseTraceparent(bareTraceOf(trace)))
  const links = origin === undefined ? [] : [{ context: origin }]
  const attributes = {
    [ATTRIBUTES.messagingSystem]: ACTOR_MESSAGING_SYSTEM,
    [ATTRIBUTES.messagingDestination]: destination,
    [ATTRIBUTES.messagingId]: message.id,
    [ATTRIBUTES.messageSender]: senderNameOf(message),
    ...(isRecurring && { [ATTRIBUTES.timerMissed]: message.missed }),
  }
  const cause = isRecurring
    ? { name: SPANS.timer(destination), parent: undefined, startMs: nowMs, attributes, links }
    : {
        name: SPANS.send(destination),
        kind: SpanKind.PRODUCER,
        parent: trace,
        startMs: sender?.startMs ?? (Number(splitTrace(trace).sentMs) || nowMs),
        endMs: nowMs,
        attributes: { ...attributes, ...operationOf("send", "send") },
      }
  return {
    name: SPANS.handle(operation, destination),
    parent,
    attributes: { ...attributes, ...operationOf(operation, "process") },
    links,
    cause: origin && { ...cause, trace: parent },
  }
}

function operationOf(name: string, type: "send" | "process"): Attributes {
  return { [ATTRIBUTES.messagingOperation]: name, [ATTRIBUTES.messagingOperationType]: type }
}

export function isTimer({ kind }: ReceivedMessage): boolean {
  return kind === "timer" || kind === "recurring"
}

/** Sets the status `ERROR` if the message becomes a dead letter. A workflow's request does not: its run can react. */
export function markFailedHandler(span: Span, { kind }: ReceivedMessage, encoded: Uint8Array): void {
  const [outcome] = isSuccessOutcome(encoded) ? [] : decodeOutcomes(encoded, 1)
  const errorType = outcome && errorTypeOf(outcome)
  if (errorType === undefined) return
  span.setAttribute(ATTRIBUTES.errorType, errorType)
  if (kind !== "request")
    span.setStatus({ code: SpanStatusCode.ERROR, message: "The message has become a dead letter" })
}
