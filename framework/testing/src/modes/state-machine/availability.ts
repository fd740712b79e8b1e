import { ActorError, Overloaded, SessionExpired } from "@lockstep/core"
import { canSessionLimitsEvictResults } from "../../scenario/session-limits.ts"
import type { World } from "../../simulator/world.ts"
import type { AvailabilityRules, OutageCause, ReplicaHealth } from "../../world-checks/availability.ts"
import type { CallFailure } from "../../world-checks/outages.ts"
import { LIMITED_CALLER } from "./rate-limits.ts"
import { hasStuckCalls, type StateMachineScenario } from "./scenario.ts"

/** A state machine answers while a quorum of its voters is correct, undisturbed, and runs the active build. */
export class StateMachineAvailability implements AvailabilityRules {
  /** On the slowest clock, a client needs this long to find that the log is back, and to send its entry again. */
  readonly settleMs = 4000
  readonly #world: World<StateMachineScenario>
  readonly #isCorrect: (index: number) => boolean

  constructor(world: World<StateMachineScenario>, isCorrect: (index: number) => boolean) {
    this.#world = world
    this.#isCorrect = isCorrect
  }

  obstacle(replicas: ReadonlyArray<ReplicaHealth>): OutageCause | undefined {
    const { operator, mode } = this.#world
    const voters = new Set<string>(operator.stated.voters)
    const healthy = replicas
      .filter(
        ({ name, index, isUp, faults }) =>
          voters.has(name) && this.#isCorrect(index) && isUp && faults.length === 0,
      )
      .flatMap(({ index }) => {
        const status = this.#world.replicas[index]?.protocol?.status
        // A replica with a record may have to fetch and replay a checkpoint before it reports the call.
        const stuck = status?.stuck ?? this.#world.disks[index]?.stuck[0]
        return status === undefined ? [] : { waits: status.waits, build: status.build, stuck }
      })
    if (healthy.length < mode.quorum) return "too few healthy replicas"
    if (healthy.filter(({ stuck }) => stuck === undefined).length < mode.quorum) return "a stuck call"
    const { upgrade, rollout } = this.#world.scenario
    const current = healthy.filter(({ waits, build }) => waits === undefined && build?.executes !== false)
    return (upgrade ?? rollout) !== undefined && current.length < mode.quorum
      ? "the build changes"
      : undefined
  }

  delaysCalls(from: string): boolean {
    return from === "log"
  }

  limitFor({ error, record }: CallFailure): string | undefined {
    const { scenario } = this.#world
    if (error instanceof ActorError && hasStuckCalls(scenario)) return "a stuck call"
    if (error instanceof Overloaded && record.client.startsWith(`${LIMITED_CALLER}--`)) return "rate limit"
    if (error instanceof SessionExpired && canSessionLimitsEvictResults(scenario.sessionLimits))
      return "the session table is full"
    return scenario.sessionLimits.sessionsMax < scenario.clients ? "the session table is full" : undefined
  }
}
