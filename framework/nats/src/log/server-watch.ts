import { setTimeout as sleep } from "node:timers/promises"
import { isClearlySlower, type LatencyComparison, SLOW_MARGIN_MS, SlownessDetector } from "@lockstep/core"
import type { Connection } from "../connection/connection.ts"
import { compareGreetings, COMPARISON_INTERVAL_MS } from "../connection/slow-server.ts"
import { requestStreamsOf } from "./copies.ts"
import { type LogFollower, readStreamState } from "./stream.ts"

/** A NATS server that has been clearly slower than its peers for some seconds. */
export interface SlowServer {
  readonly server: string
  /** Undefined if this process cannot dial the server, and so cannot tell. */
  readonly part: "disk" | "process" | undefined
  readonly latencyMs: number
}

type StreamState = Awaited<ReturnType<typeof readStreamState>>

/** One answer of a log's leader, or the lack of one. */
interface Sample {
  readonly state: StreamState | undefined
  readonly latencyMs: number
  readonly endMs: number
}

/** No distance explains a longer lag. */
const DISTANT_MS_MAX = 1000
/** A quiet log hides a slow disk, so it counts in a server's favour only this often. */
const QUIET_MS = 10_000
const PEAK_MS = 1000
const INTERVAL_MS = 750
const INTERVAL_MS_MAX = 2500
const REPORT_TIMEOUT_MS = 30_000
/** A server is asked for its next report after this many times the duration of its last. */
const REPORT_PAUSE_FACTOR = 10
const REPORT_PAUSE_MS_MAX = 5000
const REST_MS_MAX = 10_000
/** A server stays slow for this long after its last delay, because a light load shows the delays only now and then. */
const SLOW_MS_MIN = 20_000

const watches = new WeakMap<Connection, ServerWatch>()

/** Returns the watch that all readers on this connection share. */
export function serverWatchOf(connection: Connection): ServerWatch {
  const watch = watches.get(connection) ?? new ServerWatch(connection)
  watches.set(connection, watch)
  return watch
}

/**
 * Finds the slow servers among those that hold the logs. A server cannot describe a stream while it syncs an entry of
 * that stream, so the time of a description shows both its disk and its processor. The leader is compared with its
 * slowest follower, because a move must be a gain from every site. A follower is slow if it keeps the leader waiting.
 * While all are well, the watch sends no request of its own.
 */
export class ServerWatch {
  readonly #connection: Connection
  readonly #servers = new Map<string, WatchedServer>()
  /** For each log, the last sample that showed a leader with followers. */
  readonly #led = new Map<string, Sample>()
  readonly #askedMs = new Map<string, number>()
  /** The log that is being examined. */
  #examined: string | undefined

  constructor(connection: Connection) {
    this.#connection = connection
  }

  get slowServers(): ReadonlyArray<SlowServer> {
    return [...this.#servers].flatMap(([server, { isSlow, part, latencyMs }]) =>
      isSlow ? { server, part, latencyMs } : [],
    )
  }

  leaderOf(stream: string): string | undefined {
    return this.#led.get(stream)?.state?.leader?.server
  }

  /** Whether a reader of this busy log should call `readState`. The logs share their servers, so each can do so rarely. */
  isDue(stream: string, nowMs: number): boolean {
    const intervalMs = Math.min(INTERVAL_MS * Math.max(1, this.#led.size), INTERVAL_MS_MAX)
    if (!this.#askedMs.has(stream)) this.#askedMs.set(stream, nowMs)
    return nowMs - (this.#askedMs.get(stream) ?? nowMs) > intervalMs + this.#restMsOf(stream)
  }

  /** A slow leader answers few requests at a time, and new callers need it too. It is asked less the longer it stays. */
  #restMsOf(stream: string): number {
    const leader = this.#servers.get(this.leaderOf(stream) ?? "")
    return leader?.isSlow === true ? Math.min((performance.now() - leader.slowSinceMs) / 4, REST_MS_MAX) : 0
  }

  /** Reads a log's state, and examines the log's servers if one of them seems late. Undefined without an answer. */
  async readState(stream: string): Promise<StreamState | undefined> {
    const [before, utilization] = [this.#led.get(stream), performance.eventLoopUtilization()]
    const sample = await this.#sample(stream)
    const { state } = sample
    // Only idle time counts, so that overloaded replicas do not add to the servers' load.
    const isLate =
      performance.eventLoopUtilization(utilization).idle > SLOW_MARGIN_MS ||
      state?.followers.some(
        (one) =>
          one.lag > 0 && Math.max(one.silentMs, delayOf(one, sample, before ?? sample)) > SLOW_MARGIN_MS,
      ) === true
    if (!isLate || !this.#led.has(stream)) return state
    const isRunning = this.#examined !== undefined
    this.#examined = stream
    if (!isRunning) void this.#examine()
    return state
  }

  async #sample(stream: string): Promise<Sample> {
    const startMs = performance.now()
    this.#askedMs.set(stream, startMs)
    const state = await readStreamState(this.#connection, stream).catch(() => undefined)
    const endMs = performance.now()
    const sample = { state, endMs, latencyMs: endMs - startMs }
    if (state?.leader !== undefined && state.followers.length > 0) this.#led.set(stream, sample)
    return sample
  }

  async #examine(): Promise<void> {
    let comparedMs = performance.now()
    this.#compare(new Map(), comparedMs)
    for (let count = 1; this.#examined !== undefined; count++) {
      const before = this.#led.get(this.#examined)
      void this.#greetSuspects()
      // Only a leader that is late needs an alternative.
      const timer = setTimeout(() => {
        for (const { server } of before?.state?.followers ?? []) void this.#timeReport(server)
      }, SLOW_MARGIN_MS / 2)
      const sample = await this.#sample(this.#examined)
      clearTimeout(timer)
      const comparisons = this.#comparisonsOf(sample, before ?? sample)
      const isQuiet = sample.state?.lastSeq === before?.state?.lastSeq && sample.endMs - comparedMs < QUIET_MS
      if (!isQuiet || [...comparisons.values()].some(isClearlySlower)) {
        comparedMs = sample.endMs
        this.#compare(comparisons, comparedMs)
      }
      const isSuspect = [...this.#servers.values()].some(({ detector }) => detector.isSuspect)
      // An answer marks the end of a sync. After a fixed pause, the followers would be equally near the end of theirs each time.
      const pauseMs = 2 * COMPARISON_INTERVAL_MS * Math.random()
      if ((count > 2 && !isSuspect) || this.#connection.nats.isClosed()) this.#examined = undefined
      else await sleep(pauseMs + this.#restMsOf(this.#examined), undefined, { ref: false })
    }
  }

  #comparisonsOf(sample: Sample, before: Sample): ReadonlyMap<string, LatencyComparison> {
    const { latencyMs, state } = sample
    const { leader, followers = [] } = state ?? before.state ?? {}
    if (leader === undefined || followers.length === 0) return new Map()
    const reportMs = Math.max(...followers.map(({ server }) => this.#serverOf(server).reportMs))
    const comparisons = new Map([[leader.server, { latencyMs, alternativeMs: reportMs }]])
    for (const follower of state?.followers ?? [])
      comparisons.set(follower.server, {
        latencyMs: this.#serverOf(follower.server).peakOf(delayOf(follower, sample, before), sample.endMs),
        alternativeMs: latencyMs,
      })
    return comparisons
  }

  #compare(comparisons: ReadonlyMap<string, LatencyComparison>, nowMs: number): void {
    for (const name of new Set([...comparisons.keys(), ...this.#servers.keys()]))
      this.#serverOf(name).compare(comparisons.get(name) ?? NO_DELAY, nowMs)
  }

  /** Must not follow a server's answer at once, because a starved server is running just then. */
  async #greetSuspects(): Promise<void> {
    const suspects = [...this.#servers].filter(([, { detector, isSlow }]) => detector.isSuspect && !isSlow)
    if (suspects.length === 0) return
    const times = await this.#connection.timeGreetings()
    for (const [name, server] of suspects) {
      const comparison = compareGreetings(times, name)
      if (comparison !== undefined) server.noteGreeting(comparison)
    }
  }

  /** Only a leader describes a single stream, so a follower is asked for its report on all of them. */
  async #timeReport(name: string): Promise<void> {
    const server = this.#serverOf(name)
    if (!server.beginReport()) return
    // A cluster that offers no reports refuses at once.
    await requestStreamsOf(this.#connection, name, REPORT_TIMEOUT_MS).catch(() => undefined)
    server.endReport()
  }

  #serverOf(name: string): WatchedServer {
    const server = this.#servers.get(name) ?? new WatchedServer()
    this.#servers.set(name, server)
    return server
  }
}

/**
 * Returns how long a follower keeps its leader waiting: its silence, or the time that its growing lag stands for. A
 * distant follower has none, because it is behind only for a moment, or keeps answering at a steady lag.
 */
function delayOf({ server, lag, silentMs }: LogFollower, sample: Sample, before: Sample): number {
  const lagBefore = before.state?.followers.find((one) => one.server === server)?.lag ?? 0
  // A new leader reports no silence at all for a follower that it has never heard from.
  if (lag === 0 || lagBefore === 0 || silentMs === 0) return 0
  const entryCount = (sample.state?.lastSeq ?? 0) - (before.state?.lastSeq ?? 0)
  const lagMs = lag >= lagBefore && entryCount > 0 ? (lag / entryCount) * (sample.endMs - before.endMs) : 0
  return Math.max(silentMs, lagMs > DISTANT_MS_MAX ? lagMs : 0)
}

const NO_DELAY: LatencyComparison = { latencyMs: 0, alternativeMs: 0 }

class WatchedServer {
  readonly detector = new SlownessDetector()
  latencyMs = 0
  slowSinceMs = 0
  #slowUntilMs = 0
  /** The number of late greetings less that of quick ones. Undefined before the first. */
  #lateGreetings: number | undefined
  #peak = { delayMs: 0, atMs: 0 }
  #askedMs = 0
  /** Undefined while the report is outstanding. */
  #tookMs: number | undefined = 0

  get isSlow(): boolean {
    return this.detector.isSlow || performance.now() < this.#slowUntilMs
  }

  /** A server that usually greets quickly has its processor. */
  get part(): SlowServer["part"] {
    if (this.#lateGreetings === undefined) return undefined
    return this.#lateGreetings < 0 ? "disk" : "process"
  }

  noteGreeting(comparison: LatencyComparison): void {
    this.#lateGreetings = (this.#lateGreetings ?? 0) + (isClearlySlower(comparison) ? 1 : -1)
  }

  compare(comparison: LatencyComparison, nowMs: number): void {
    if (!this.isSlow) this.slowSinceMs = nowMs
    if (!this.isSlow && !this.detector.isSuspect) this.#lateGreetings = undefined
    this.detector.compare(comparison, nowMs)
    if (!isClearlySlower(comparison)) return
    this.latencyMs = Math.round(comparison.latencyMs)
    // A server that has not greeted is more likely down.
    if (this.isSlow && this.part !== undefined) this.#slowUntilMs = nowMs + SLOW_MS_MIN
  }

  /** Returns the longest recent delay. A starved follower catches up between its pauses. */
  peakOf(delayMs: number, nowMs: number): number {
    if (delayMs >= this.#peak.delayMs || nowMs > this.#peak.atMs + PEAK_MS)
      this.#peak = { delayMs, atMs: nowMs }
    return this.#peak.delayMs
  }

  get reportMs(): number {
    return this.#tookMs ?? performance.now() - this.#askedMs
  }

  /** Returns false if it is too early. A server answers one report at a time, so requests must not pile up. */
  beginReport(): boolean {
    const nowMs = performance.now()
    if (this.#tookMs === undefined) return false
    const pauseMs = Math.min(REPORT_PAUSE_FACTOR * this.#tookMs, REPORT_PAUSE_MS_MAX)
    if (nowMs < this.#askedMs + this.#tookMs + pauseMs) return false
    this.#askedMs = nowMs
    this.#tookMs = undefined
    return true
  }

  endReport(): void {
    this.#tookMs = this.reportMs
  }
}
