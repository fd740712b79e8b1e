import { ActorError, Diverged, SessionExpired } from "@lockstep/core"
import { type Fault, LOG_AND_CLIENT_FAULTS } from "../scenario/faults.ts"
import type { World } from "../simulator/world.ts"
import type { Findings } from "./findings.ts"
import { type CallFailure, checkErrors, Outages } from "./outages.ts"

const SAMPLE_MS = 250

/** The reasons why a mode that uses the log may leave a call unanswered. */
const CAUSES = [
  "the client is cut off",
  "the log is unavailable",
  "the log is slow",
  "too few healthy replicas",
  "the roster changes",
  "the build changes",
  "a stuck call",
  "failover",
  "slow or partially connected replica",
  "slow command",
  "lost messages",
  "the session table is full",
  "a slow writer of checkpoints",
] as const

export type OutageCause = (typeof CAUSES)[number]

/** A replica's uptime and faults since the previous sample. */
export interface ReplicaHealth {
  readonly name: string
  readonly index: number
  /** Whether it has run without interruption, on its own disk. */
  readonly isUp: boolean
  readonly faults: ReadonlyArray<Fault>
}

/** A mode's promise of availability. */
export interface AvailabilityRules {
  /** The time after an outage within which every call must be answered, on a network without delays. */
  readonly settleMs: number
  /** Returns what keeps the replicas from answering. It judges by the faults, and not by the replicas' progress. */
  obstacle(replicas: ReadonlyArray<ReplicaHealth>): OutageCause | undefined
  /** Whether the loss of a message between two servers can delay a call. */
  delaysCalls(from: string, to: string): boolean
  /** Returns the documented limit that explains an error at any time. */
  limitFor(failure: CallFailure): string | undefined
}

/** Checks that calls fail or wait only near an outage, in the modes that use the log. */
export class AvailabilityChecker {
  readonly outages: Outages<OutageCause>
  readonly #world: World
  readonly #rules: AvailabilityRules
  /** The first sample at which each caller had waited too long. */
  readonly #stalls = new Map<string, string>()
  #protocols: ReadonlyArray<unknown> = []

  constructor(world: World, rules: AvailabilityRules) {
    this.#world = world
    this.#rules = rules
    this.outages = new Outages(world, CAUSES)
  }

  /** Begins to watch a survivable world. The partitions of larger worlds have their own rules of progress. */
  start(): void {
    if (this.#world.scenario.purpose !== "survive" || this.#world.scenario.place !== undefined) return
    this.#world.network.onLossOrDelay = (from, to, delayMs) => {
      const client = this.#world.clients.find(({ name }) => name === from || name === to)?.name
      if (client !== undefined || this.#rules.delaysCalls(from, to))
        this.outages.begin("lost messages", delayMs, client)
    }
    this.#protocols = this.#world.replicas.map(({ protocol }) => protocol)
    this.#sample()
  }

  /** The number of calls that began far from any outage, and therefore had to be answered promptly. */
  get checkedCalls(): number {
    return this.#world.records.filter(({ caller, calledAtMs }) => !this.#causeBefore(caller, calledAtMs))
      .length
  }

  check(findings: Findings): void {
    checkErrors(this.#world.records, findings, (failure) => {
      const { error, record, atMs } = failure
      if (error instanceof Diverged) return undefined
      const isOfOutage = !(
        error instanceof SessionExpired ||
        error instanceof ActorError ||
        error.message.includes("its rate limit")
      )
      return (
        (isOfOutage ? this.#causeBefore(record.caller, atMs) : undefined) ?? this.#rules.limitFor(failure)
      )
    })
    const { sessionLimits, clients } = this.#world.scenario
    // `countCallsAfterHealing` counts the worlds whose clients evict each other's sessions
    if (sessionLimits.sessionsMax >= clients)
      findings.report("a healthy quorum answers every call", [...this.#stalls.values()])
  }

  get #settleMs(): number {
    return this.#rules.settleMs + 40 * this.#world.scenario.network.delayMeanMs
  }

  #causeBefore(caller: string, atMs: number): OutageCause | undefined {
    return this.outages.causeBefore(caller, { atMs, withinMs: this.#settleMs })
  }

  #sample(): void {
    const { schedule, callers, isOver } = this.#world
    this.#noteOutages() // a fault may have begun and ended since the last sample before the end
    if (isOver) return
    const { nowMs } = schedule
    for (const { name, waitingSinceMs = nowMs } of callers)
      if (
        nowMs - waitingSinceMs > this.#settleMs &&
        !this.#stalls.has(name) &&
        !this.#causeBefore(name, nowMs)
      )
        this.#stalls.set(name, `${name} has waited from ${Math.round(waitingSinceMs)} ms until ${nowMs} ms`)
    schedule.after(SAMPLE_MS, "a look at who can serve", () => this.#sample())
  }

  #noteOutages(): void {
    const { schedule, scenario, log, operator, replicas, disks, injected } = this.#world
    const [fromMs, untilMs] = [schedule.nowMs - SAMPLE_MS, schedule.nowMs + SAMPLE_MS]
    const note = (cause: OutageCause | undefined, client?: string): void =>
      cause && this.outages.add({ cause, fromMs, untilMs, client })
    const active = injected.filter(
      ({ atMs, durationMs }) => Math.min(atMs + durationMs, scenario.durationMs) >= fromMs,
    )
    for (const { kind, target } of active)
      if (kind === "client-isolated") note("the client is cut off", `c${target}`)
    if (log.writableFromMs > fromMs || active.some(({ kind }) => kind.startsWith("log-")))
      note("the log is unavailable")
    // clients wait for twice the delay that they have last measured
    if (log.isBusy) this.outages.begin("the log is slow", SAMPLE_MS + 3 * log.queueMs)
    if (operator.stated.epoch !== operator.copy.epoch) note("the roster changes")
    if (replicas.some(({ isWriterBehind }) => isWriterBehind)) note("a slow writer of checkpoints")
    const ofReplicas = active.filter(({ kind }) => !LOG_AND_CLIENT_FAULTS.some((other) => other === kind))
    const health = replicas.map(({ replica, isUp, protocol }, index) => ({
      name: replica,
      index,
      isUp: isUp && protocol === this.#protocols[index] && disks[index]?.diskLoss !== "absent",
      faults: ofReplicas.filter(({ target }) => target === index),
    }))
    note(this.#rules.obstacle(health))
    this.#protocols = replicas.map(({ protocol }) => protocol)
  }
}
