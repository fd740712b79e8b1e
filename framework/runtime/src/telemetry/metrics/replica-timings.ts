import type { FinishTiming, ActorMethod, Stopwatch } from "@lockstep/actor"
import { decodeOutcomes, type Entry, isSuccessOutcome } from "@lockstep/core"
import type { CheckpointChanges } from "@lockstep/replication"
import type { Attributes, Histogram, Meter } from "@opentelemetry/api"
import { createDurationHistogram, registeredMeter } from "./instruments.ts"
import { errorTypeOf, CallAttributeCache } from "../call-attributes.ts"
import { locationAttributes, type ReplicaLocation } from "../replica-location.ts"

/**
 * Maximum number of commands timed per second. Recording a measurement costs more than executing a typical
 * command.
 */
export const TIMED_COMMANDS_PER_SECOND_MAX = 2000

/**
 * Records the duration histograms of one replica in one partition. The histograms measure the time to execute
 * a command, the time to apply log entries, the delay between logging an entry and applying it, and the time
 * to write a checkpoint.
 */
export class ReplicaTimings implements Stopwatch {
  readonly #attributes: Attributes
  readonly #methods: CallAttributeCache
  readonly #calls: Histogram
  readonly #applies: Histogram
  readonly #lags: Histogram
  readonly #checkpoints: Histogram
  #budget = TIMED_COMMANDS_PER_SECOND_MAX
  #windowStartMs = Number.NEGATIVE_INFINITY
  /** When the last checkpoint was persisted; initially the replica's start time. */
  #lastCheckpointMs = performance.now()
  #writtenBytes = 0

  private constructor(meter: Meter, location: ReplicaLocation) {
    this.#attributes = locationAttributes(location)
    this.#methods = new CallAttributeCache(this.#attributes)
    this.#calls = createDurationHistogram(meter, "serverDuration", "fine")
    this.#applies = createDurationHistogram(meter, "applyDuration", "fine")
    this.#lags = createDurationHistogram(meter, "applyLag", "coarse")
    this.#checkpoints = createDurationHistogram(meter, "checkpointDuration", "coarse")
  }

  /**
   * Creates the duration histograms for one replica. Returns undefined if the application has not registered
   * an OpenTelemetry meter provider.
   */
  static of(location: ReplicaLocation): ReplicaTimings | undefined {
    const meter = registeredMeter()
    return meter && new ReplicaTimings(meter, location)
  }

  /**
   * Only a limited number of commands are timed per second. This method refills that allowance if at least
   * one second has passed since the last refill. Call it whenever the replica receives input.
   */
  refillBudget(nowMs: number): void {
    if (nowMs - this.#windowStartMs < 1000) return
    this.#windowStartMs = nowMs
    this.#budget = TIMED_COMMANDS_PER_SECOND_MAX
  }

  start(): FinishTiming | undefined {
    if (this.#budget === 0) return undefined
    this.#budget--
    const startMs = performance.now()
    return (type, member, outcome) => this.#recordCall(type, member, outcome, performance.now() - startMs)
  }

  #recordCall(type: string, member: ActorMethod, bytes: Uint8Array, durationMs: number): void {
    const [failed] = isSuccessOutcome(bytes) ? [] : decodeOutcomes(bytes, 1)
    const attributes = this.#methods.of(type, member, failed && errorTypeOf(failed))
    this.#calls.record(durationMs / 1000, attributes)
  }

  /**
   * Records two durations for log entries that were delivered together. The first is the time that the
   * replica took to apply the entries. The second is the time since NATS stored the last of the entries. Call
   * this after the replica has sent its replies for the entries.
   */
  applied(entries: ReadonlyArray<Entry>, sinceMs: number): void {
    this.#applies.record((performance.now() - sinceMs) / 1000, this.#attributes)
    const last = entries.at(-1)
    if (last === undefined) return
    const lagMs = Date.now() - Number(last.timeNs / 1_000_000n)
    this.#lags.record(Math.max(0, lagMs) / 1000, this.#attributes)
  }

  /** Starts timing a checkpoint write. Call the returned function once the checkpoint is on disk. */
  startCheckpointWrite({ header, rows }: CheckpointChanges): () => void {
    const startMs = performance.now()
    return () => {
      this.checkpointPersisted()
      this.#checkpoints.record((this.#lastCheckpointMs - startMs) / 1000, this.#attributes)
      this.#writtenBytes += header.length
      for (const bytes of rows.values()) this.#writtenBytes += bytes?.length ?? 0
    }
  }

  /** Resets the checkpoint age after a checkpoint has reached disk. */
  checkpointPersisted(): void {
    this.#lastCheckpointMs = performance.now()
  }

  /** Seconds since the last checkpoint was persisted. */
  get checkpointAge(): number {
    return (performance.now() - this.#lastCheckpointMs) / 1000
  }

  get writtenBytes(): number {
    return this.#writtenBytes
  }
}
