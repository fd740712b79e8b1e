import { RateLimiter } from "../../timing/rate-limiter.ts"
import {
  ACTIVITY_SECONDS_MAX,
  type ActivityReport,
  type ExecutedCall,
  RECENT_CALLS_MAX,
  RECENT_ERRORS_MAX,
  type ThrownError,
} from "../../reports/activity-report.ts"
import { ActorSampler } from "./actor-sampler.ts"

/** How long a replica goes on recording after the last query. */
export const WATCH_MS = 15_000
const SAMPLES_PER_SECOND = 200
const SAMPLES_BURST = 1000
/** Neighbouring latencies of the histogram differ by 9%. */
const BINS_PER_DOUBLING = 8

/**
 * Keeps the recent calls, errors and figures of one replica in one group. Errors are always kept. Calls are
 * counted and sampled only while an operator watches.
 */
export class ActivityRecorder {
  /** The only field that the execution of a command reads while nobody watches. */
  isWatched: boolean
  /** False while operators watch only the busiest actors, which costs far less. */
  isRecording: boolean
  actors = new ActorSampler()
  readonly #isAlwaysWatched: boolean
  readonly #isShared: boolean
  readonly #samples = new RateLimiter(SAMPLES_PER_SECOND, performance.now(), SAMPLES_BURST)
  readonly #calls: Array<Stamped<ExecutedCall>> = []
  readonly #errors: Array<Stamped<ThrownError>> = []
  readonly #seconds = new Map<number, Second>()
  #watchedSinceMs = Date.now()
  #expiry: NodeJS.Timeout | undefined
  #recordingExpiry: NodeJS.Timeout | undefined

  constructor(options: { readonly isAlwaysWatched: boolean; readonly isShared: boolean }) {
    this.isWatched = this.isRecording = this.#isAlwaysWatched = options.isAlwaysWatched
    this.#isShared = options.isShared
  }

  /** Counts a call that begins at `timeMs`. Returns whether it belongs to the sample. */
  count(timeMs: number, partition = 0): boolean {
    const [second, isTaken] = [this.#secondAt(timeMs), this.#samples.take()]
    second.calls++
    second.partitions[partition] = (second.partitions[partition] ?? 0) + 1
    if (!isTaken) second.isSampled = true
    return isTaken
  }

  /** Adds a sampled call, which has been counted. */
  addCall(call: ExecutedCall, latencyMs: number): void {
    append(this.#calls, call, RECENT_CALLS_MAX)
    const second = this.#secondAt(call.timeMs)
    const bin = Math.round(Math.log2(Math.max(latencyMs, 0.001)) * BINS_PER_DOUBLING)
    second.bins.set(bin, (second.bins.get(bin) ?? 0) + 1)
    if (call.outcome !== "returned") second.failed++
  }

  addError(error: ThrownError): void {
    append(this.#errors, error, RECENT_ERRORS_MAX)
  }

  /** Returns everything that has changed since `sinceMs`, and records calls for the next {@link WATCH_MS}. */
  report(sinceMs: number): Omit<ActivityReport, "isWithheld"> {
    const summary = this.reportActors()
    const { clockMs } = summary
    this.#record(clockMs)
    const fromMs = sinceMs > clockMs ? 0 : sinceMs // the clock has gone back
    const firstMs = Math.max(fromMs, this.#watchedSinceMs, clockMs - ACTIVITY_SECONDS_MAX * 1000)
    for (let second = Math.floor(firstMs / 1000); second * 1000 < clockMs; second++)
      if (!this.#seconds.has(second)) this.#secondAt(second * 1000) // no calls
    const isNew = ({ changedMs }: { readonly changedMs: number }): boolean => changedMs >= fromMs
    return {
      ...summary,
      calls: this.#calls.filter(isNew).map(({ item }) => item),
      errors: this.#errors.filter(isNew).map(({ item }) => item),
      seconds: [...this.#seconds.values()]
        .filter(isNew)
        .map(({ second, calls, partitions, isSampled, failed, bins }) => ({
          second,
          calls,
          partitions: partitions.flatMap((count, partition) => [[partition, count] as const]),
          isSampled,
          failed,
          latencies: [...bins].map(([bin, n]) => [
            Number((2 ** (bin / BINS_PER_DOUBLING)).toPrecision(3)),
            n,
          ]),
        })),
    }
  }

  /** Returns only the busiest actors, and samples them for the next {@link WATCH_MS}. */
  reportActors(): Omit<ActivityReport, "isWithheld"> {
    this.#watch()
    const actors = this.actors.busiest()
    return { clockMs: Date.now(), isShared: this.#isShared, actors, calls: [], errors: [], seconds: [] }
  }

  #record(nowMs: number): void {
    if (this.#isAlwaysWatched) return
    if (!this.isRecording) this.#watchedSinceMs = nowMs
    this.isRecording = true
    clearTimeout(this.#recordingExpiry)
    this.#recordingExpiry = setTimeout(() => void (this.isRecording = false), WATCH_MS).unref()
  }

  #watch(): void {
    if (this.#isAlwaysWatched) return
    if (!this.isWatched) this.actors = new ActorSampler()
    this.isWatched = true
    clearTimeout(this.#expiry)
    this.#expiry = setTimeout(() => void (this.isWatched = false), WATCH_MS).unref()
  }

  #secondAt(timeMs: number): Second {
    const second = Math.floor(timeMs / 1000)
    let found = this.#seconds.get(second)
    if (found === undefined) {
      if (this.#seconds.size >= ACTIVITY_SECONDS_MAX) this.#seconds.delete(Math.min(...this.#seconds.keys()))
      found = { second, calls: 0, partitions: [], isSampled: false, failed: 0, bins: new Map(), changedMs: 0 }
      this.#seconds.set(second, found)
    }
    found.changedMs = Date.now()
    return found
  }
}

interface Stamped<Item> {
  readonly item: Item
  readonly changedMs: number
}

interface Second {
  readonly second: number
  calls: number
  /** The calls by partition, as a sparse array. */
  readonly partitions: Array<number>
  isSampled: boolean
  failed: number
  readonly bins: Map<number, number>
  changedMs: number
}

function append<Item>(list: Array<Stamped<Item>>, item: Item, lengthMax: number): void {
  if (list.push({ item, changedMs: Date.now() }) > lengthMax) list.shift()
}
