import { Random } from "../scheduler/random.ts"
import { isReplicaFault } from "./membership.ts"
import type { Scenario } from "./scenario.ts"

/** Large results make a world slow, so few have them. */
export function tableWorkloadNameOf(seed: number): string {
  return seed % 25 === 7 ? "tables-receipts" : seed % 2 === 0 ? "tables-spoiled" : "tables-rollback"
}

/** Completes a scenario whose workload has tables. */
export function withTables(scenario: Scenario): Scenario {
  const tabled = maybeDamageColdPages(maybeDamageLivePage({ ...scenario, hasTables: true }))
  if (tabled.workload !== "tables-spoiled") return tabled
  // The oracle executes a refused call. It would add its build to later results, and miscount a session's bytes.
  if ("rollout" in tabled && tabled.rollout !== undefined) return { ...tabled, workload: "tables" }
  return { ...tabled, sessionLimits: { ...tabled.sessionLimits, answerBytesMax: 2 ** 24 } }
}

function maybeDamageColdPages(scenario: Scenario): Scenario {
  const { seed, durationMs, purpose, brokenLog } = scenario
  const random = new Random(`cold pages ${seed}`)
  if (purpose !== "survive" || brokenLog !== undefined || "groups" in scenario || !random.chance(0.6))
    return scenario
  return { ...scenario, coldDamageAtMs: Array.from({ length: 4 }, () => random.real() * durationMs) }
}

/**
 * In some worlds, the first fault of a replica becomes damage to a page that the running replica reads. The replica may
 * notice that at any later time, so the other replicas' faults are dropped.
 */
function maybeDamageLivePage(scenario: Scenario): Scenario {
  const { seed, events, durationMs, purpose } = scenario
  const first = events.find(isReplicaFault)
  if (first === undefined || purpose !== "survive" || "groups" in scenario) return scenario
  // A replica that gets its build too early already uses up the fault that the group tolerates.
  const { upgrade } = scenario as { readonly upgrade?: { readonly tooEarly?: number } } // a state machine's plan
  if (upgrade?.tooEarly !== undefined) return scenario
  if (!new Random(`pages ${seed}`).chance(0.4)) return scenario
  const damage = { ...first, kind: "disk-rotten", isLive: true, durationMs: durationMs - first.atMs }
  return {
    ...scenario,
    actorBytesMax: 0,
    events: events.flatMap((event) => (event === first ? damage : isReplicaFault(event) ? [] : event)),
  }
}
