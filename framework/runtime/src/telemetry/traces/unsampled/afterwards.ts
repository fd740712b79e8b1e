import type { TracedCommand } from "@lockstep/actor"
import { type ClientId, digest, Malformed, splitOutcomes } from "@lockstep/core"
import type { Context, Span } from "@opentelemetry/api"
import { wallMs } from "../clock.ts"
import { registeredTracer } from "../in-commands.ts"
import { ATTRIBUTES } from "../../names.ts"
import { decodeNotice, encodeTold, type Notice } from "./notice.ts"
import { Rate } from "../../rate.ts"
import { EXECUTIONS_MAX, type RecentExecution, RecentExecutions } from "./recent-executions.ts"

/** Maximum dissent notices that a replica handles per second. Limited because any client can send them. */
export const NOTICES_PER_SECOND = 64
/** Maximum buffered notices about batches that have not executed yet. The oldest is dropped first. */
const EARLY_MAX = 64

/** The `process` and `apply` spans of one command on one replica. */
export interface Started {
  readonly process: Span
  readonly apply: Span
  /** The context in which the command runs. */
  readonly inside: Context
}

type Answer = (to: ClientId, bytes: Uint8Array) => void

/**
 * Creates a replica's spans for unsampled commands after they have executed, when a client's dissent notice
 * reports that replicas disagree about them. Retains recent batches for this purpose, but only if a tracer is
 * registered.
 */
export class Afterwards {
  readonly #hosts: (type: string, member: string) => boolean
  readonly #start: (command: Omit<TracedCommand, "key">, startTime: number) => Started | undefined
  readonly #rate = new Rate(NOTICES_PER_SECOND)
  readonly #early = new Map<Notice, Answer>()
  #recent: RecentExecutions | undefined
  /** Log position of the current or most recent batch. */
  #seq = 0
  #isWatched = false
  #orderedMs = 0
  #startMs = 0

  constructor(
    hosts: (type: string, member: string) => boolean,
    start: (command: Omit<TracedCommand, "key">, startTime: number) => Started | undefined,
  ) {
    this.#hosts = hosts
    this.#start = start
  }

  batchBegins(seq: number, orderedMs: number): void {
    this.#seq = seq
    this.#isWatched = registeredTracer() !== undefined
    if (!this.#isWatched) return
    this.#recent ??= new RecentExecutions()
    this.#orderedMs = orderedMs
    this.#startMs = performance.now()
  }

  batchEnds(outcomes: Uint8Array, count: number): void {
    if (this.#recent === undefined || !this.#isWatched) return
    const [orderedMs, startMs, endMs] = [this.#orderedMs, this.#startMs, performance.now()]
    this.#recent.add(this.#seq, { count, orderedMs, startMs, endMs, outcomes })
    for (const [notice, answer] of this.#early) {
      if (notice.seq > this.#seq) continue
      this.#early.delete(notice)
      this.#tell(notice, answer)
    }
  }

  hear(bytes: Uint8Array, answer: Answer): void {
    if (this.#recent === undefined || !this.#rate.take()) return
    const notice = decodeNotice(bytes)
    if (notice === undefined) return
    if (notice.seq <= this.#seq) return this.#tell(notice, answer)
    if (notice.seq > this.#seq + EXECUTIONS_MAX) return
    this.#early.set(notice, answer)
    for (const oldest of this.#early.keys()) {
      if (this.#early.size <= EARLY_MAX) break
      this.#early.delete(oldest)
    }
  }

  #tell({ client, seq, calls }: Notice, answer: Answer): void {
    const execution = this.#recent?.find(seq)
    if (execution === undefined) return
    const spans = new Map<number, string>()
    const outcomes = outcomesOf(execution)
    for (const { index, type, member, trace: traceparent } of calls) {
      if (index >= execution.count || execution.told.has(index)) continue
      if (!this.#hosts(type, member)) continue
      const { orderedMs, startMs } = execution
      const started = this.#start({ trace: traceparent, type, member, seq, orderedMs }, wallMs(startMs))
      if (started === undefined || !started.process.isRecording()) continue
      execution.told.add(index)
      spans.set(index, started.process.spanContext().spanId)
      end(started, execution, outcomes[index])
    }
    if (spans.size > 0) answer(client, encodeTold({ seq, spans }))
  }
}

/** Ends a command's spans at its batch's end time. Commands are not timed individually. */
function end({ process, apply }: Started, { endMs }: RecentExecution, outcome: Uint8Array | undefined): void {
  const endTime = wallMs(endMs)
  apply.end(endTime)
  if (outcome !== undefined) process.setAttribute(ATTRIBUTES.outputDigest, digest(outcome))
  process.end(endTime)
}

/** Splits a batch's outcomes by command. Returns an empty array if they have been evicted. */
function outcomesOf({ outcomes, count }: RecentExecution): ReadonlyArray<Uint8Array> {
  try {
    return outcomes === undefined ? [] : splitOutcomes(outcomes, count)
  } catch (cause) {
    if (cause instanceof Malformed) return [] // telemetry must never stop a replica
    throw cause
  }
}
