import {
  ClientId,
  decode,
  encode,
  Malformed,
  TYPE_OR_METHOD_NAME_LENGTH_MAX,
  SPAN_ID_LENGTH_MAX,
} from "@lockstep/core"
import { TRACEPARENT_LENGTH, TRACESTATE_LENGTH_MAX } from "../traceparent.ts"

/**
 * Maximum number of calls that a client can list in one request that asks the replicas to trace unsampled
 * calls retroactively.
 */
export const CALLS_PER_TRACE_REQUEST_MAX = 8
const BYTES_MAX = 8 * 1024
/**
 * Maximum length of one call's encoded trace context, in a request that asks replicas to trace already
 * executed calls. The length covers a W3C traceparent and a tracestate. These requests carry no baggage.
 */
const TRACE_LENGTH_MAX = TRACEPARENT_LENGTH + 1 + TRACESTATE_LENGTH_MAX

/**
 * A message in which a client asks the replicas to create spans for calls that were not sampled for tracing.
 * The client sends it after the replicas' votes on those calls disagreed.
 */
export interface RetroactiveTraceRequest {
  /** The client to reply to. */
  readonly client: ClientId
  /** The log position of the batch on which the replicas' votes disagreed. */
  readonly seq: number
  readonly calls: ReadonlyArray<CallToTraceRetroactively>
}

export interface CallToTraceRetroactively {
  /** The call's index in the batch. */
  readonly index: number
  readonly type: string
  readonly member: string
  /**
   * The trace context of the client's span for sending the call: a W3C traceparent, followed by a tracestate
   * if there is one.
   */
  readonly trace: string
}

/**
 * A replica's reply to a client's request to trace calls retroactively. `spans` maps each command's index in
 * the batch to the id of the span that the replica created.
 */
export interface RetroactiveTraceReply {
  readonly seq: number
  readonly spans: ReadonlyMap<number, string>
}

export function encodeRetroactiveTraceRequest({ client, seq, calls }: RetroactiveTraceRequest): Buffer {
  return encode({
    client,
    seq,
    calls: calls.map(({ index, type, member, trace }) => [index, type, member, trace]),
  })
}

/**
 * Decodes a client's request to trace calls retroactively. Returns undefined if the request is malformed. The
 * input is untrusted, because any client can publish such a request.
 */
export function decodeRetroactiveTraceRequest(bytes: Uint8Array): RetroactiveTraceRequest | undefined {
  return tryDecode(bytes, (fields) => {
    const client = ClientId(textOf(fields["client"], 64))
    const calls = arrayOf(fields["calls"]).map((call) => {
      const [index, type, member, trace] = arrayOf(call)
      return {
        index: countOf(index),
        type: textOf(type, TYPE_OR_METHOD_NAME_LENGTH_MAX),
        member: textOf(member, TYPE_OR_METHOD_NAME_LENGTH_MAX),
        trace: textOf(trace, TRACE_LENGTH_MAX),
      }
    })
    return { client, seq: countOf(fields["seq"]), calls }
  })
}

/**
 * Encodes a replica's reply to a {@link RetroactiveTraceRequest} (a request to trace calls retroactively).
 * The reply is sent on the same NATS subject as the replica's votes, so its first byte distinguishes it from
 * a vote.
 */
export function encodeRetroactiveTraceReply({ seq, spans }: RetroactiveTraceReply): Buffer {
  return Buffer.concat([
    Buffer.of(NOTICE_REPLY_TAG),
    encode({ seq, calls: [...spans].map(([index, id]) => [index, id]) }),
  ])
}

export function isRetroactiveTraceReply(bytes: Uint8Array): boolean {
  return bytes[0] === NOTICE_REPLY_TAG
}

/**
 * Decodes a replica's reply to a {@link RetroactiveTraceRequest} (a request to trace calls retroactively).
 * Returns undefined if the reply is malformed.
 */
export function decodeRetroactiveTraceReply(bytes: Uint8Array): RetroactiveTraceReply | undefined {
  return tryDecode(bytes.subarray(1), (fields) => {
    const spans = arrayOf(fields["calls"]).map((call): readonly [number, string] => {
      const [index, id] = arrayOf(call)
      return [countOf(index), textOf(id, SPAN_ID_LENGTH_MAX)]
    })
    return { seq: countOf(fields["seq"]), spans: new Map(spans) }
  })
}

/**
 * First byte of a replica's reply to a request for retroactive tracing. These replies share a NATS subject
 * with votes, and no vote starts with this byte.
 */
const NOTICE_REPLY_TAG = 0x53

function tryDecode<Value>(
  bytes: Uint8Array,
  read: (fields: Readonly<Record<string, unknown>>) => Value,
): Value | undefined {
  if (bytes.length > BYTES_MAX) return undefined
  try {
    const value = decode(bytes)
    if (typeof value !== "object" || value === null) return undefined
    return read(value as Readonly<Record<string, unknown>>) // each field is validated by `read`
  } catch (cause) {
    // `ClientId()` throws a TypeError for an invalid id.
    if (cause instanceof Malformed || cause instanceof TypeError) return undefined
    throw cause
  }
}

function arrayOf(value: unknown): ReadonlyArray<unknown> {
  if (!Array.isArray(value) || value.length > CALLS_PER_TRACE_REQUEST_MAX)
    throw new Malformed(
      `invalid tracing message: a list field must be an array of at most ${CALLS_PER_TRACE_REQUEST_MAX} items`,
    )
  return value as ReadonlyArray<unknown> // `unknown` instead of `any`
}

function textOf(value: unknown, lengthMax: number): string {
  if (typeof value !== "string" || value.length > lengthMax)
    throw new Malformed(
      `invalid tracing message: a text field must be a string of at most ${lengthMax} characters`,
    )
  return value
}

function countOf(value: unknown): number {
  if (typeof value !== "number" || !Number.isSafeInteger(value) || value < 0)
    throw new Malformed("invalid tracing message: a numeric field must be a non-negative integer")
  return value
}
