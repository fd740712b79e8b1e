import type { Scenario, ScenarioConstraints } from "../../../scenario/scenario.ts"
import { EFFECTIVELY_UNLIMITED, Random } from "../../../scheduler/random.ts"
import { generateSplitScenario, type GroupTraits, type SplitScenario } from "../../../split/scenario.ts"
import type { PrimaryBackupScenario, PrimaryBackupSetting } from "../scenario.ts"

/** The settings of each partition of a primary-backup group that splits. */
export interface DividingScenario extends PrimaryBackupScenario {
  readonly hasMessaging: boolean
  /** The share of split records that a fault follows at once. */
  readonly ambushRate: number
  /** The share of executions in a held partition that outlast the wait of a division. */
  readonly stuckRate: number
}

/** Heartbeats make an idle second expensive, so these worlds have the same faults in less time. */
const PACE = 0.75

/** Both groups have messaging, or neither has. Only the latter may use the settings that can lose writes. */
export function generateDividingScenario(
  seed: number,
  limits: ScenarioConstraints,
): SplitScenario<DividingScenario> {
  const hasMessaging = new Random(`messaging ${seed}`).chance(0.55)
  const scenario = generateSplitScenario(seed, limits, (common, random) =>
    generateGroup(common, random, hasMessaging),
  )
  for (const timed of [...scenario.events, ...scenario.incidents])
    Object.assign(timed, { atMs: timed.atMs * PACE })
  // A primary's rate limits are its shell's.
  for (const plan of scenario.groups) Object.assign(plan, { isRateLimited: false })
  return {
    ...scenario,
    durationMs: scenario.durationMs * PACE,
    hasReaders: scenario.hasReaders && hasMessaging,
  }
}

function generateGroup(
  common: Scenario,
  random: Random,
  hasMessaging: boolean,
): GroupTraits<DividingScenario> {
  const replicas = random.pick([2, 3, 3, 3, 3, 4])
  const kinds = ["synchronous", "semi-synchronous"] as const
  const setting: PrimaryBackupSetting = {
    replication: !hasMessaging && random.chance(0.65) ? "asynchronous" : random.pick(kinds),
    replicas,
    inSyncMin: random.pick([1, 2, 2]),
    acknowledgements: random.integer(1, Math.min(2, replicas - 1)),
    below: hasMessaging ? "refuse" : random.pick(["refuse", "degrade"]),
    timing: {
      leaseMs: random.integer(500, 1000),
      clockErrorMs: 50,
      backupTimeoutMs: random.integer(200, 400),
    },
    lingering: random.pick([0, 0.02, 0.1]),
    hasReader: false,
    maxStalenessMs: 0,
  }
  const rates = { ambushRate: random.pick([0, 0.2, 0.5]), stuckRate: random.chance(0.05) ? 0.3 : 0 }
  // An unclean election needs backups that can continue the log.
  const keepsLog = setting.replication === "asynchronous" && random.chance(0.6)
  const truncationMargin = keepsLog ? EFFECTIVELY_UNLIMITED : common.truncationMargin
  return {
    each: { ...common, truncationMargin, setting, hasMessaging, ...rates },
    liars: [],
    hasRollout: false,
  }
}
