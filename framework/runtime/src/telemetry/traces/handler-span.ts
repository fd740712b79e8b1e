import { handlerTraceOf, type ReceivedMessage, senderNameOf, type TracedCommand } from "@lockstep/actor"
import { decodeOutcomes, isSuccessOutcome } from "@lockstep/core"
import { type Attributes, type Link, type Span, SpanStatusCode } from "@opentelemetry/api"
import { errorTypeOf } from "../call-attributes.ts"
import { ACTOR_MESSAGING_SYSTEM, ATTRIBUTES, SPANS } from "../names.ts"
import { parseTraceparent } from "./traceparent.ts"

/** Describes the CONSUMER span of a message or a timer. */
interface HandlerSpan {
  readonly name: string
  /** The traceparent of the span's parent. */
  readonly parent: string
  readonly attributes: Attributes
  readonly links: Array<Link>
}

/** A firing of a recurring timer begins a new trace, and links to the one in which the timer was set. */
export function handlerSpanOf(
  { trace, type, member }: Pick<TracedCommand, "trace" | "type" | "member">,
  message: ReceivedMessage,
): HandlerSpan {
  const operation = isTimer(message) ? "fire" : "process"
  const [destination, isRecurring] = [SPANS.call(type, member), message.kind === "recurring"]
  const origin = isRecurring ? parseTraceparent(trace) : undefined
  return {
    name: SPANS.handle(operation, destination),
    parent: handlerTraceOf(trace, message),
    attributes: {
      [ATTRIBUTES.messagingSystem]: ACTOR_MESSAGING_SYSTEM,
      [ATTRIBUTES.messagingOperation]: operation,
      [ATTRIBUTES.messagingOperationType]: "process",
      [ATTRIBUTES.messagingDestination]: destination,
      [ATTRIBUTES.messagingId]: message.id,
      [ATTRIBUTES.messageSender]: senderNameOf(message),
      ...(isRecurring && { [ATTRIBUTES.timerMissed]: message.missed }),
    },
    links: origin === undefined ? [] : [{ context: origin }],
  }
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
