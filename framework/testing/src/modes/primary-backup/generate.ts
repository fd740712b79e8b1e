import type { PrimaryBackupRules } from "@lockstep/replication"
import { generateBrokenLogFault } from "../../scenario/broken-log-fault.ts"
import { generateLogAndClientFaults } from "../../scenario/faults.ts"
import { withMembershipChanges } from "../../scenario/membership.ts"
import { generateNetworkRates } from "../../cluster/network.ts"
import { EFFECTIVELY_UNLIMITED, Random } from "../../scheduler/random.ts"
import type { ScenarioConstraints } from "../../scenario/scenario.ts"
import { generateSessionLimits } from "../../scenario/session-limits.ts"
import { WORKLOADS } from "../../workloads/workloads.ts"
import { addFailoverFaults } from "./failover-faults.ts"
import { MAIL_WORKLOAD } from "./mail-workload.ts"
import {
  ISOLATING_FAULTS,
  WHOLE_GROUP_FAULTS,
  PRIMARY_BACKUP_REPLICA_FAULTS,
  type PrimaryBackupScenario,
  type PrimaryBackupFault,
  type PrimaryBackupSetting,
} from "./scenario.ts"

/** Generates a primary-backup scenario from a seed. */
export function generatePrimaryBackupScenario(
  seed: number,
  limits: ScenarioConstraints,
): PrimaryBackupScenario {
  const random = new Random(`primary-backup ${seed}`)
  const dice = random.real()
  const purpose = limits.purpose ?? (dice < 0.75 ? "survive" : dice < 0.9 ? "exceed" : "broken-log")
  const isMail = limits.workload === undefined ? seed % 10 === 8 : limits.workload === MAIL_WORKLOAD.name
  const drawn = generateSetting(random)
  const setting = withRules(isMail ? withoutLoss(drawn) : drawn, limits.rules)
  const { replicas } = setting
  const durationMs = random.integer(8000, 30_000)
  const clients = random.integer(1, 4)
  const breaks = purpose === "broken-log"
  const { leaseMs } = setting.timing
  const ofReplicas = breaks ? [] : generateReplicaFaults(random, { ...setting, durationMs, leaseMs })
  const events = breaks
    ? []
    : [
        ...ofReplicas,
        ...generateGroupFaults(random, { replicas, durationMs, leaseMs, after: ofReplicas }),
        ...generateLogAndClientFaults(random, { clients, durationMs }),
      ].toSorted((a, b) => a.atMs - b.atMs)
  const scenario: PrimaryBackupScenario = {
    seed,
    mode: "primary-backup",
    setting,
    purpose,
    faults: faultsMax(setting),
    workload: isMail ? MAIL_WORKLOAD.name : (limits.workload ?? random.pick(WORKLOADS).name),
    clients,
    callersPerClient: random.integer(1, 4),
    operations: limits.operations ?? random.integer(60, 240),
    durationMs,
    network: generateNetworkRates(random),
    events,
    brokenLog: breaks ? generateBrokenLogFault(random, { durationMs, replicas }) : undefined,
    deadlineMs: random.pick([2000, 10_000]),
    windowMax: random.pick([1, 4, 64]),
    sessionLimits: generateSessionLimits(seed, random.chance(0.15) ? random.integer(1, 6) : undefined),
    checkpointEveryBatches: random.pick([3, 10, 30, EFFECTIVELY_UNLIMITED]),
    truncationMargin: breaks ? EFFECTIVELY_UNLIMITED : random.pick([EFFECTIVELY_UNLIMITED, 0, 5, 60]),
    // a separate generator, so that this choice does not affect the rest of the scenario
    actorBytesMax: new Random(`memory ${seed}`).pick([0, 1000, EFFECTIVELY_UNLIMITED]),
    spares: 0,
    sparesFromMs: 0,
    changes: [],
  }
  return addFailoverFaults(withMembershipChanges(scenario, replicas), replicas)
}

/**
 * Returns how many replicas may be faulty at the same time. Within this limit, synchronous and
 * semi-synchronous replication lose no acknowledged write. Asynchronous replication may lose acknowledged
 * writes, but must report every possible loss.
 */
function faultsMax({ replication, replicas, acknowledgements }: PrimaryBackupSetting): number {
  switch (replication) {
    case "synchronous":
      return replicas - 1
    case "semi-synchronous":
      return acknowledgements
    case "asynchronous":
      return replicas
  }
}

/**
 * Overrides the randomly generated settings with the replication options that the class declares. The
 * generated lease and timeout values are kept, because the simulated clock errors are derived from them.
 */
function withRules(setting: PrimaryBackupSetting, rules: ScenarioConstraints["rules"]): PrimaryBackupSetting {
  if (rules === undefined) return setting
  const { replication, replicas, inSyncMin, acknowledgements, below } = rules as unknown as PrimaryBackupRules // this mode's rules
  return { ...setting, replication, replicas, inSyncMin, acknowledgements, below }
}

/** Messaging needs a setting under which a failover loses nothing. */
function withoutLoss(setting: PrimaryBackupSetting): PrimaryBackupSetting {
  const replication = setting.replication === "asynchronous" ? "synchronous" : setting.replication
  return { ...setting, replication, below: "refuse" }
}

function generateSetting(random: Random): PrimaryBackupSetting {
  const replication = random.pick(["synchronous", "semi-synchronous", "asynchronous"] as const)
  const replicas = random.integer(2, 5)
  const leaseMs = random.integer(500, 3000)
  return {
    replication,
    replicas,
    inSyncMin: random.pick([1, 2, 2]),
    acknowledgements: random.integer(1, Math.min(2, replicas - 1)),
    below: random.pick(["refuse", "degrade"]),
    timing: {
      leaseMs,
      clockErrorMs: Math.round(leaseMs * random.pick([0.02, 0.1, 0.2])),
      backupTimeoutMs: random.integer(200, leaseMs),
    },
    lingering: random.pick([0, 0.02, 0.1]),
    hasReader: random.chance(0.5),
    maxStalenessMs: random.pick([0, 200, 1000, 5000]),
  }
}

/**
 * Generates replica faults, deliberately more than the group can tolerate at once. During the run, the
 * simulator skips any fault that the group could not tolerate at that moment. Half of the faults aimed at the
 * primary last longer than the primary's lease.
 */
function generateReplicaFaults(
  random: Random,
  {
    replicas,
    durationMs,
    leaseMs,
    hasReader,
  }: Pick<PrimaryBackupSetting, "replicas" | "hasReader"> & {
    readonly durationMs: number
    readonly leaseMs: number
  },
): ReadonlyArray<PrimaryBackupFault> {
  const drawn = random
    .shuffle(PRIMARY_BACKUP_REPLICA_FAULTS)
    .slice(0, random.integer(1, PRIMARY_BACKUP_REPLICA_FAULTS.length))
  // a read-only client keeps querying a primary that the "aside" fault has cut off
  const kinds = hasReader ? [...drawn, "aside" as const] : drawn
  const faults: Array<PrimaryBackupFault> = []
  const meanMs = random.pick([500, 2000, 6000])
  const lastMs = random.pick([300, 1000, 4000])
  for (let atMs = random.exponential(meanMs); atMs < durationMs; atMs += random.exponential(meanMs)) {
    const ofPrimary = random.chance(0.6)
    const leastMs = ofPrimary && random.chance(0.5) ? leaseMs * 1.2 : 0
    faults.push({
      kind: random.pick(kinds),
      atMs,
      durationMs: leastMs + random.exponential(lastMs),
      target: random.integer(0, replicas - 1),
      ofPrimary,
      amount: random.real(),
    })
  }
  return faults
}

/**
 * Generates power failures, and operator requests to hand over the primary role.
 *
 * About half of these events are timed to follow a network outage that cut off the primary for longer than
 * its lease. When such an outage ends, the former primary learns that a newer term has begun. A crash soon
 * afterwards tests whether the former primary forgets that newer term.
 */
function generateGroupFaults(
  random: Random,
  {
    replicas,
    durationMs,
    leaseMs,
    after,
  }: {
    readonly replicas: number
    readonly durationMs: number
    readonly leaseMs: number
    readonly after: ReadonlyArray<PrimaryBackupFault>
  },
): ReadonlyArray<PrimaryBackupFault> {
  const back = after.filter(
    (fault) => fault.ofPrimary === true && ISOLATING_FAULTS.has(fault.kind) && fault.durationMs > leaseMs,
  )
  const generateTiming = (): Pick<PrimaryBackupFault, "atMs" | "amount"> => {
    if (back.length === 0 || random.chance(0.5))
      return { atMs: random.real() * durationMs, amount: random.real() }
    const earlier = random.pick(back)
    const atMs = Math.min(earlier.atMs + earlier.durationMs + random.exponential(1000), durationMs)
    return { atMs, amount: (1 + random.real()) / 2 }
  }
  return WHOLE_GROUP_FAULTS.filter(() => random.chance(0.4)).flatMap((kind) =>
    Array.from({ length: random.integer(1, 3) }, () => ({
      kind,
      ...generateTiming(),
      durationMs: random.exponential(1000),
      target: random.integer(0, replicas - 1),
    })),
  )
}
