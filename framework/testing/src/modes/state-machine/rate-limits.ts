import {
  type GroupRateLimits,
  OPERATOR_SOURCE,
  type RateLimit,
  schemaWithRateLimits,
  CORE_ENTRIES,
} from "@lockstep/core"
import { Random } from "../../scheduler/random.ts"
import type { ScenarioConstraints } from "../../scenario/scenario.ts"
import type { World } from "../../simulator/world.ts"
import type { RateLimitChange, StateMachineScenario } from "./scenario.ts"
import { latestSchemaIn } from "./upgrade.ts"

/** The caller whose key all clients share, except the last of several. */
export const LIMITED_CALLER = "flood"
const RETRY_MS = 500

/** Adds a few changes of a rate limit, if asked to. The limit is below the rate at which the clients call. */
export function maybeAddRateLimits(
  scenario: StateMachineScenario,
  { rateLimited }: ScenarioConstraints,
): StateMachineScenario {
  if (rateLimited !== true) return scenario
  const random = new Random(`rate limits ${scenario.seed}`)
  const partitions = random.pick([1, 1, 3])
  const rate = (1000 * scenario.operations * partitions) / scenario.durationMs
  const rateLimitChanges = Array.from({ length: random.integer(1, 4) }, (_, index): RateLimitChange => {
    const limit: RateLimit = {
      caller: LIMITED_CALLER,
      perSecond: Math.ceil(rate * random.pick([0.05, 0.2, 0.5])),
      burst: random.pick([1, 4, 10]),
    }
    return {
      atMs: random.integer(scenario.durationMs / 20, scenario.durationMs / (index === 0 ? 4 : 1)),
      rateLimits: { partitions, limits: index > 0 && random.chance(0.2) ? [] : [limit] },
      isForged: index > 0 && random.chance(0.3),
    }
  })
  return { ...scenario, rateLimitChanges }
}

/** Simulates the operator who changes the rate limits, and removes them after the last fault. */
export class SimulatedRateLimits {
  readonly #world: World<StateMachineScenario>

  constructor(world: World<StateMachineScenario>) {
    this.#world = world
  }

  callerNameOf(client: string): string {
    const { clients } = this.#world.scenario
    return clients > 1 && client === `c${clients - 1}` ? "other" : LIMITED_CALLER
  }

  schedule(): void {
    const { scenario, schedule } = this.#world
    for (const { atMs, rateLimits, isForged } of scenario.rateLimitChanges ?? [])
      schedule.after(atMs, "an operator changes the rate limits", () => {
        this.#world.count(isForged ? "rate limits: forged" : "rate limits: changed")
        this.#append(rateLimits, isForged ? "client.mallory" : OPERATOR_SOURCE)
      })
  }

  heal(): void {
    if (this.#append({ partitions: 1, limits: [] }, OPERATOR_SOURCE)) return
    this.#world.schedule.after(RETRY_MS, "an operator removes the rate limits", () => this.heal())
  }

  #append(rateLimits: GroupRateLimits, source: string): boolean {
    const { log } = this.#world
    const schema = schemaWithRateLimits(latestSchemaIn(log.entries()).schema, rateLimits)
    return log.append(source, source, CORE_ENTRIES.encode("Upgrade", schema))?._tag === "Appended"
  }
}
