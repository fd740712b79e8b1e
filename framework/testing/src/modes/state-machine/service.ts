import { Command, Query, Replicated } from "@lockstep/actor"
import { stateMachine } from "@lockstep/replication"
import type { ScenarioConstraints } from "../../scenario/scenario.ts"
import { Random } from "../../scheduler/random.ts"
import type { Workload } from "../../workloads/workload.ts"
import { generateStateMachineScenario } from "./generate.ts"
import { stateMachineMode } from "./mode.ts"
import type { StateMachineScenario } from "./scenario.ts"

@Replicated({
  name: "simulation/Scores",
  version: 1,
  mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
})
class Scores {
  scores: Array<number> = []

  @Command()
  add(score: number): number {
    return this.scores.push(score)
  }

  @Query()
  all(): ReadonlyArray<number> {
    return this.scores
  }

  /** A common mistake: the query sorts the actor's own array. Replicas refuse it, unless the array is sorted. */
  @Query()
  best(): number {
    this.scores.sort((a, b) => b - a)
    return this.scores[0] ?? 0
  }
}

const SCORES: Workload = {
  name: "scores",
  actorClass: Scores,
  determinism: "guarded",
  checkHistory: undefined,
  unmodelled: new Set(),
  invariants: new Map(),
  allowedRefusals: new Set(["QueryChangedState"]),
  next(random) {
    const [member, key] = [random.pick(["add", "all", "all", "best"]), random.pick(["a", "b"])]
    return { member, key, args: member === "add" ? [random.integer(1, 99)] : [] }
  },
}

/** State machine worlds whose callers also read outside the log, and whose log is often slow. */
export const serviceMode: typeof stateMachineMode = {
  ...stateMachineMode,
  kind: "service",
  workloads: [SCORES],
  generate: generateServiceScenario,
}

function generateServiceScenario(seed: number, limits: ScenarioConstraints): StateMachineScenario {
  const random = new Random(`service ${seed}`)
  const purpose = random.chance(0.9) ? "survive" : "exceed"
  const ordinary = generateStateMachineScenario(seed, {
    purpose,
    ...(random.chance(0.3) && { workload: SCORES.name }),
    ...limits,
  })
  const [atMs, durationMs] = [random.exponential(2000), random.exponential(8000)]
  const slow = { kind: "log-slow", atMs, durationMs, target: 0, amount: random.pick([20, 100, 400]) }
  const events =
    random.chance(0.5) && atMs < ordinary.durationMs ? [...ordinary.events, slow] : ordinary.events
  return {
    ...ordinary,
    mode: "service",
    hasEventualReads: true,
    events: events.toSorted((a, b) => a.atMs - b.atMs),
  }
}
