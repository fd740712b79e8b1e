import { isSampled } from "@lockstep/actor"
import {
  BatchWriter,
  decodeEnvelope,
  ClientId,
  BATCH_HEADER_BYTES_MAX,
  InvalidArgument,
  invariant,
  type LockstepError,
  Overloaded,
  SessionId,
  sliceOf,
  commandTraceOf,
  VOTE_TRACE_SPAN_IDS_MAX,
} from "@lockstep/core"
import type { ClientLimits } from "../protocol/limits.ts"
import type { SubmittedCall } from "../protocol/mode.ts"

/** A batch that is still collecting calls. */
export interface BatchDraft<Call> {
  readonly writer: BatchWriter
  /**
   * The pending call for each command, by index in the batch. An element is undefined once its caller has
   * received a result or an error.
   */
  readonly calls: ReadonlyArray<Call | undefined>
  /** Total size of the calls' arguments. */
  readonly bytes: number
  readonly deadlineMs: number
  /** True if the batch holds one long-running call, which never shares a batch with other calls. */
  readonly isLong: boolean
}

/**
 * A function that returns a call's route: a key for the replicas that the call must be sent to. Only calls
 * with the same route share a batch.
 */
export type CallRouteFunction<Call> = (call: Call) => string

/** The header fields that are added to a batch when it is encoded for sending. */
interface Header {
  readonly client: ClientId
  readonly session: SessionId
  readonly number: number
  readonly settledBelow: number
}

/**
 * Collects unsent commands into batches, and enforces the client's limits. A command counts against the
 * limits from `add` until `release`, so also while it is in flight.
 */
export class SendQueue<Call extends SubmittedCall> {
  readonly #limits: ClientLimits
  readonly #routeOf: CallRouteFunction<Call> | undefined
  /**
   * The unsent batches, oldest first. New calls are added only to the newest batch for their route (their set
   * of destination replicas).
   */
  #drafts: Array<OpenDraft<Call>> = []
  readonly #spareWriters: Array<BatchWriter> = []
  #commands = 0
  #bytes = 0
  /** The error for the calls beyond the limits. They share it, because a stack trace costs more than a call. */
  #full: Overloaded | undefined
  /** The expected time between two batches. A batch collects calls for that long, within a third of the deadline. */
  intervalMs = 0

  constructor(limits: ClientLimits, routeOf?: CallRouteFunction<Call>) {
    this.#routeOf = routeOf
    this.#limits = limits
  }

  get isEmpty(): boolean {
    return this.#drafts.length === 0
  }

  /** Whether no command is queued or in flight. */
  get isIdle(): boolean {
    return this.#commands === 0 && this.isEmpty
  }

  /** Deadline of the first unsent batch in the queue; infinity if the queue is empty. */
  get firstDeadlineMs(): number {
    return this.#drafts[0]?.deadlineMs ?? Number.POSITIVE_INFINITY
  }

  /** Whether the first batch would gain little from waiting for more calls. */
  get isFirstFull(): boolean {
    const [first, second] = this.#drafts
    const { batchCommandsMax, batchBytesMax } = this.#limits
    if (first === undefined) return false
    const bytes = first.writer.sizeBytes + (second?.writer.sizeBytes ?? 0) + COMMAND_OVERHEAD_BYTES
    return first.calls.length >= Math.min(batchCommandsMax, VOTE_TRACE_SPAN_IDS_MAX) || bytes > batchBytesMax
  }

  get counts(): { readonly waiting: number; readonly unsent: number } {
    return { waiting: this.#commands, unsent: this.#drafts.length }
  }

  /** Queues a command. Returns an error if the command is rejected, in which case it is never sent. */
  add(call: Call, nowMs: number): LockstepError | undefined {
    const { type, member, args } = call
    const { batchBytesMax } = this.#limits
    const length = args.end - args.start
    const bare = length + COMMAND_OVERHEAD_BYTES
    if (bare + BATCH_HEADER_BYTES_MAX > batchBytesMax)
      return new InvalidArgument(
        `${type}/${member}`,
        `the arguments are ${length} bytes, but the limit is ${batchBytesMax - BATCH_HEADER_BYTES_MAX - COMMAND_OVERHEAD_BYTES} bytes`,
      )
    const { bytesMax, commandsMax } = this.#limits
    if (this.#commands >= commandsMax || this.#bytes + length > bytesMax)
      return (this.#full ??= new Overloaded(
        `This client already has ${this.#commands} pending commands (${this.#bytes} bytes of arguments); the limits are ${commandsMax} commands and ${bytesMax} bytes`,
      ))
    const draft = this.#writeCommand(call, bare, nowMs)
    draft.calls.push(call)
    draft.bytes += length
    this.hold(1, length)
    return undefined
  }

  /**
   * Encodes the command into an unsent batch that has space for it, and returns that batch. `size` is an
   * upper bound on the command's encoded size, assuming a trace context of at most `TRACE_BYTES_SHORT` bytes.
   */
  #writeCommand(call: Call, size: number, nowMs: number): OpenDraft<Call> {
    const { batchBytesMax } = this.#limits
    const withTrace = size + lengthBeyond(TRACE_BYTES_SHORT, call.trace)
    // Drop the trace context if it would make the command too large to send.
    const isTraced = withTrace + BATCH_HEADER_BYTES_MAX <= batchBytesMax
    const draft = this.#draftFor(isTraced ? withTrace : size, nowMs, call)
    draft.writer.add(call.type, call.member, call.key, call.args, isTraced ? call.trace : undefined)
    return draft
  }

  #draftFor(size: number, nowMs: number, call: Call): OpenDraft<Call> {
    const { batchBytesMax, batchCommandsMax, deadlineMs } = this.#limits
    const isLong = call.isLong === true
    const route = this.#routeOf?.(call)
    let draft = route === undefined ? this.#drafts.at(-1) : this.#lastOf(route)
    if (
      draft === undefined ||
      isLong ||
      draft.isLong ||
      draft.writer.count >= batchCommandsMax ||
      (draft.writer.count >= VOTE_TRACE_SPAN_IDS_MAX && isSampled(call.trace ?? "")) ||
      // A batch has one deadline, so a much later call starts a new batch.
      Math.abs(nowMs + deadlineMs - draft.deadlineMs) >
        Math.max(deadlineMs / 10, Math.min(this.intervalMs, deadlineMs / 3)) ||
      draft.writer.sizeBytes + size > batchBytesMax
    ) {
      draft = this.#open(nowMs + deadlineMs, call)
      this.#drafts.push(draft)
    }
    return draft
  }

  #lastOf(route: string): OpenDraft<Call> | undefined {
    return this.#drafts.findLast((draft) => draft.route === route)
  }

  /** Creates an empty batch for calls that go to the same replicas as `call`. */
  #open(deadlineMs: number, call: Call): OpenDraft<Call> {
    const writer = this.#spareWriters.pop() ?? new BatchWriter()
    return {
      writer,
      calls: [],
      bytes: 0,
      deadlineMs,
      isLong: call.isLong === true,
      route: this.#routeOf?.(call),
    }
  }

  /** Removes and returns the oldest unsent batch, or its first `callsMax` calls. */
  take(callsMax = Number.POSITIVE_INFINITY): BatchDraft<Call> | undefined {
    const draft = this.#drafts.shift()
    if (draft === undefined || draft.calls.length <= callsMax) return draft
    const payload = this.seal(draft, NO_HEADER)
    this.release(draft.calls.length, draft.bytes)
    this.putBack(payload, draft, callsMax)
    this.putBack(payload, { calls: draft.calls.slice(0, callsMax), deadlineMs: draft.deadlineMs })
    return this.#drafts.shift()
  }

  /** Encodes a batch returned by `take` for sending, and keeps the batch's `BatchWriter` for reuse. */
  seal(draft: BatchDraft<Call>, header: Header): Buffer {
    const payload = draft.writer.seal(header)
    this.#spareWriters.push(draft.writer)
    return payload
  }

  /**
   * Requeues a batch's commands from index `from`, as if they had never been sent. Skips commands whose
   * callers have stopped waiting.
   */
  putBack(payload: Buffer, of: Pick<BatchDraft<Call>, "calls" | "deadlineMs">, from = 0): void {
    const batch = decodeEnvelope(payload)
    invariant(
      batch._tag === "Batch",
      "a payload that is requeued for sending must be a valid batch of commands",
    )
    const drafts = new Map<string | undefined, OpenDraft<Call>>()
    for (const [index, command] of batch.commands.entries()) {
      const [method, call] = [batch.methods[command.method], of.calls[index]]
      if (method === undefined || call === undefined || index < from) continue
      const draft = drafts.get(this.#routeOf?.(call)) ?? this.#open(of.deadlineMs, call)
      const args = sliceOf(command.args)
      draft.writer.add(method.type, method.member, command.key, args, commandTraceOf(batch, command))
      draft.calls.push(call)
      draft.bytes += args.end
      drafts.set(draft.route, draft)
      this.hold(1, args.end)
    }
    this.#drafts.unshift(...drafts.values())
  }

  /** Removes and returns the unsent batches whose deadline has passed. */
  dropExpired(nowMs: number): ReadonlyArray<BatchDraft<Call>> {
    // Check all drafts: a requeued one may have a later deadline than those behind it.
    return this.drop((draft) => nowMs >= draft.deadlineMs)
  }

  /**
   * Removes and returns the unsent batches for which `isOver` returns true. By default, removes all unsent
   * batches.
   */
  drop(isOver: (draft: BatchDraft<Call>) => boolean = () => true): ReadonlyArray<BatchDraft<Call>> {
    const dropped = this.#drafts.filter(isOver)
    if (dropped.length === 0) return dropped
    this.#drafts = this.#drafts.filter((draft) => !dropped.includes(draft))
    for (const draft of dropped) this.release(draft.calls.length, draft.bytes)
    return dropped
  }

  /**
   * Adds commands and their argument bytes to the pending totals, which `add` checks against the client's
   * limits. `release` subtracts them again.
   */
  hold(commands: number, bytes: number): void {
    this.#commands += commands
    this.#bytes += bytes
  }

  release(commands: number, bytes: number): void {
    this.#full = undefined
    this.#commands -= commands
    this.#bytes -= bytes
  }
}

/**
 * Upper bound on a command's encoded size, excluding its arguments. Covers the actor key, numeric fields, the
 * class and method names, and a short trace context.
 */
const COMMAND_OVERHEAD_BYTES = 2048
const TRACE_BYTES_SHORT = 64
const NO_HEADER: Header = { client: ClientId("unsent"), session: SessionId(0), number: 0, settledBelow: 0 }

/** Returns by how many bytes `text` exceeds `bytes`; 0 if it fits. */
function lengthBeyond(bytes: number, text: string | undefined): number {
  return text === undefined ? 0 : Math.max(0, Buffer.byteLength(text) - bytes)
}

interface OpenDraft<Call> extends BatchDraft<Call> {
  readonly calls: Array<Call | undefined>
  readonly route: string | undefined
  bytes: number
}
