import { type FaultModel, Partition, SESSION_LIMITS } from "@lockstep/core"
import { DEFAULT_MESSAGING_LIMITS } from "@lockstep/replication"
import { generateNetworkRates } from "../../../cluster/network.ts"
import { type Fault, generateLogAndClientFaults } from "../../../scenario/faults.ts"
import { withMembershipChanges } from "../../../scenario/membership.ts"
import { EFFECTIVELY_UNLIMITED, Random } from "../../../scheduler/random.ts"
import type { PartitionPlace, ScenarioConstraints } from "../../../scenario/scenario.ts"
import { SHOP } from "../../../workloads/payments.ts"
import { BYZANTINE_BEHAVIOURS } from "../liar.ts"
import { generateIncidents, generateLimits } from "../linked/generate.ts"
import { CHANNEL_LIES, type LinkedScenario, type PartitionScenario } from "../linked/scenario.ts"
import { BANK_PLACE } from "../linked/workload.ts"
import type { LyingReplica, RollingRestart } from "../scenario.ts"
import { rolloutStartMs } from "../rollout.ts"
import { SAGAS } from "./workload.ts"

export const WORKFLOWS = "workflows"

/** Faults that destroy no stored data. Any number of them may overlap, also with a liar. */
const OUTAGES = ["crash", "crash", "crash", "pause", "slow", "isolate", "deaf", "mute", "consumer-lost"]

type Common = Pick<PartitionScenario, "durationMs" | "network" | "operations">

/** Generates a shop and a bank that run sagas. Each partition of the shop has a liar. */
export function generateWorkflowScenario(seed: number, constraints: ScenarioConstraints): LinkedScenario {
  const random = new Random(`workflows ${seed}`)
  const common: Common = {
    durationMs: random.integer(2000, 4000),
    network: generateNetworkRates(random),
    operations: constraints.operations ?? random.integer(3, 7),
  }
  const partitions = random.chance(0.08) ? 2 : 1
  const bank = generatePartition(
    `${seed}/bank`,
    BANK_PLACE,
    random.chance(0.7) ? "crash" : "byzantine",
    common,
  )
  const neighbours = Array.from({ length: partitions }, (_, i) => {
    const place = { group: SHOP, partition: Partition(i), partitions, logId: `shop-${i}` }
    const shop = generatePartition(`${seed}/shop/${i}`, place, "byzantine", common)
    return random.chance(0.12) ? withRollout(shop, random) : withMembershipChanges(shop, 3)
  })
  // a step that exceeds the limit of hops would fail, and so would its compensation
  const { hops } = DEFAULT_MESSAGING_LIMITS
  const incidents = generateIncidents(random, 1 + partitions, common.durationMs)
  return {
    ...bank,
    seed,
    callersPerClient: 0,
    neighbours,
    limits: { ...generateLimits(random), hops },
    incidents: incidents.filter(({ kind }) => kind === "pause" || kind === "unreachable"),
  }
}

function generatePartition(
  name: string,
  place: PartitionPlace,
  faultModel: FaultModel,
  common: Common,
): PartitionScenario {
  const random = new Random(`workflows ${name}`)
  const { durationMs } = common
  const replicas = faultModel === "crash" ? 2 : 3
  return {
    ...common,
    seed: random.bits(),
    mode: WORKFLOWS,
    purpose: "survive",
    workload: SAGAS,
    faults: 1,
    faultModel,
    place,
    clients: 1,
    callersPerClient: 2,
    liars: faultModel === "crash" ? [] : [generateLiar(random)],
    channelLies: random.shuffle(CHANNEL_LIES).slice(0, random.integer(0, 2)),
    liarsReform: false,
    events: [
      ...generateOutages(random, replicas, durationMs),
      ...generateLogAndClientFaults(random, { clients: 1, durationMs }),
    ].toSorted((a, b) => a.atMs - b.atMs),
    brokenLog: undefined,
    deadlineMs: 2000,
    windowMax: 64,
    sessionLimits: SESSION_LIMITS,
    checkpointEveryBatches: random.pick([0, 0, 20, 40]),
    truncationMargin: random.pick([EFFECTIVELY_UNLIMITED, 0, 5]),
    actorBytesMax: random.pick([0, EFFECTIVELY_UNLIMITED]),
    dataShards: 0,
    spares: 0,
    sparesFromMs: 0,
    changes: [],
  }
}

function generateLiar(random: Random): LyingReplica {
  return {
    replica: random.integer(0, 2),
    lies: random.shuffle(BYZANTINE_BEHAVIOURS).slice(0, random.integer(1, 4)),
    rate: random.pick([0.3, 1]),
    damageRate: random.chance(0.1) ? 0.2 : 0,
  }
}

/** Some outages crash all replicas at once. */
function generateOutages(random: Random, replicas: number, durationMs: number): ReadonlyArray<Fault> {
  return Array.from({ length: random.integer(0, 2) }).flatMap(() => {
    const when = {
      atMs: random.integer(0, durationMs),
      durationMs: random.exponential(600),
      amount: random.real(),
    }
    if (random.chance(0.15))
      return Array.from({ length: replicas }, (_, target) => ({ ...when, kind: "crash", target }))
    return [{ ...when, kind: random.pick(OUTAGES), target: random.integer(0, replicas - 1) }]
  })
}

/** Restarts the replicas with a build that changes a call's arguments, and sometimes with the first build again. */
function withRollout(scenario: PartitionScenario, random: Random): PartitionScenario {
  const restarts: RollingRestart["restarts"] = (random.chance(0.3) ? [1, 0] : [1]).flatMap((build) =>
    random.shuffle([0, 1, 2]).map((replica) => ({
      replica,
      build,
      how: random.pick(["drained", "killed"] as const),
      isLost: false,
      downMs: random.exponential(150),
      pauseMs: random.exponential(150),
    })),
  )
  return {
    ...scenario,
    // a switch of builds needs f+1 equal checkpoints, and the restarting replica already counts as one fault
    liars: scenario.liars.map((liar) => ({
      ...liar,
      lies: liar.lies.filter((lie) => lie !== "wrong-state-attested"),
      damageRate: 0,
    })),
    events: scenario.events.filter(({ kind }) => !OUTAGES.includes(kind)),
    checkpointEveryBatches: 15,
    rollout: { fromMs: rolloutStartMs(random, scenario.durationMs), restarts },
  }
}
