import { OutcomeUnknown, SessionExpired } from "@lockstep/core"
import type { Incarnation } from "@lockstep/replication"
import { canSessionLimitsEvictResults } from "../../scenario/session-limits.ts"
import type { World } from "../../simulator/world.ts"
import type { AvailabilityRules, OutageCause, ReplicaHealth } from "../../world-checks/availability.ts"
import type { CallFailure } from "../../world-checks/outages.ts"
import { copiesMinOf, type PrimaryBackupScenario } from "./scenario.ts"
import type { TermObserver } from "./term-tracker.ts"

/** Faults that leave a replica half working, so that the group may keep it in its role. */
const PARTIAL_FAULTS: ReadonlySet<string> = new Set(["slow", "disk-slow", "starved"])

/** A primary-backup group answers while its healthy replicas can elect a primary, and store a write. */
export class PrimaryBackupAvailability implements AvailabilityRules {
  readonly settleMs: number
  readonly #world: World<PrimaryBackupScenario>
  readonly #succession: TermObserver
  readonly #isRunning: (member: Incarnation) => boolean
  #healthy = ""
  /** The first sample of each term. */
  readonly #termsFromMs = new Map<number, number>()

  constructor(
    world: World<PrimaryBackupScenario>,
    succession: TermObserver,
    isRunning: (member: Incarnation) => boolean,
  ) {
    this.#isRunning = isRunning
    this.#world = world
    this.#succession = succession
    const { leaseMs, backupTimeoutMs } = world.scenario.setting.timing
    this.settleMs = leaseMs + backupTimeoutMs + 2000
  }

  obstacle(replicas: ReadonlyArray<ReplicaHealth>): OutageCause | undefined {
    const { operator, scenario } = this.#world
    // A damaged page harms its replica only when it is read, and then ends that incarnation.
    const healthy = replicas
      .filter(({ isUp, faults }) => isUp && faults.every(({ isLive }) => isLive === true))
      .map(({ name }) => name)
    const { term } = this.#succession
    if (!this.#termsFromMs.has(term)) this.#termsFromMs.set(term, this.#world.schedule.nowMs)
    const before = this.#healthy
    this.#healthy = `${operator.stated.epoch} ${healthy.join()}`
    const copies = copiesMinOf(scenario.setting)
    if (
      operator.stated.voters.filter((voter) => healthy.includes(voter)).length < copies ||
      !this.#canElect(healthy)
    )
      return "too few healthy replicas"
    if (before !== this.#healthy) return "failover"
    const isPartial = replicas.some(({ faults }) => faults.some(({ kind }) => PARTIAL_FAULTS.has(kind)))
    return isPartial ? "slow or partially connected replica" : undefined
  }

  delaysCalls(): boolean {
    return true
  }

  limitFor(failure: CallFailure): string | undefined {
    const { error } = failure
    if (this.#wasSentToFormerPrimary(failure)) return "sent to a former primary"
    const { sessionLimits, setting, clients } = this.#world.scenario
    const isExpired = error instanceof SessionExpired
    if (sessionLimits.sessionsMax < clients || (isExpired && canSessionLimitsEvictResults(sessionLimits)))
      return "the session table is full"
    return isExpired && setting.replication === "asynchronous" ? "a failover lost the session" : undefined
  }

  /** A client learns of a failover only from its first command after it, however late that is. */
  #wasSentToFormerPrimary({ error, record, atMs }: CallFailure): boolean {
    if (!(error instanceof OutcomeUnknown && error.message.includes("was replaced"))) return false
    const sinceMs = [...this.#termsFromMs.values()].findLast((fromMs) => fromMs <= atMs) ?? 0
    return !this.#world.records.some(
      ({ client, reads, calledAtMs, returnedAtMs = Infinity }) =>
        client === record.client &&
        reads === undefined &&
        calledAtMs > sinceMs &&
        returnedAtMs < record.calledAtMs,
    )
  }

  /** Whether the primary is healthy, or the healthy replicas are sure to hold every acknowledged write. */
  #canElect(healthy: ReadonlyArray<string>): boolean {
    const { primary, quorums } = this.#succession
    const [{ inSync, acknowledgements } = { inSync: [], acknowledgements: 0 }] = quorums
    const members = inSync.filter(({ replica }) => healthy.includes(replica))
    const isLossy = this.#world.scenario.setting.replication === "asynchronous"
    if (members.length === inSync.length) return true
    const unchanged = members.filter((member) => this.#isRunning(member))
    if (unchanged.some(({ replica }) => replica === primary?.replica)) return true
    return unchanged.length >= (isLossy ? 1 : Math.max(1, inSync.length - acknowledgements))
  }
}
