import { type FaultModel, Partition, SESSION_LIMITS } from "@lockstep/core"
import { DEFAULT_MESSAGING_LIMITS, type MessagingLimits } from "@lockstep/replication"
import { generateNetworkRates } from "../../../cluster/network.ts"
import { generateLogAndClientFaults } from "../../../scenario/faults.ts"
import { withMembershipChanges } from "../../../scenario/membership.ts"
import { EFFECTIVELY_UNLIMITED, Random } from "../../../scheduler/random.ts"
import type { PartitionPlace, ScenarioConstraints } from "../../../scenario/scenario.ts"
import { SHOP } from "../../../workloads/payments.ts"
import { generateLiars, generateReplicaFaults } from "../generate.ts"
import { maybeAddRollingRestart } from "../rollout.ts"
import { CHANNEL_LIES, type Incident, type LinkedScenario, type PartitionScenario } from "./scenario.ts"
import { BANK_PLACE } from "./workload.ts"

export const LINKED_GROUPS = "linked-groups"

/** The settings that all partitions of a world share. */
type Common = Pick<PartitionScenario, "durationMs" | "network" | "operations">

interface FaultTolerance {
  readonly faults: number
  readonly faultModel: FaultModel
}

/** Generates a scenario of two linked groups from a seed. */
export function generateLinkedScenario(seed: number, constraints: ScenarioConstraints): LinkedScenario {
  const random = new Random(`linked ${seed}`)
  const common: Common = {
    durationMs: random.integer(3000, 8000),
    network: generateNetworkRates(random),
    operations: constraints.operations ?? random.integer(10, 30),
  }
  const partitions = random.chance(0.25) ? 2 : 1
  const [bank, shop] = [generateTolerance(random), generateTolerance(random)]
  const own = generatePartition(`${seed}/bank`, BANK_PLACE, { ...common, ...bank })
  const neighbours = Array.from({ length: partitions }, (_, i) => {
    const place = { group: SHOP, partition: Partition(i), partitions, logId: `shop-${i}` }
    return generatePartition(`${seed}/shop/${i}`, place, { ...common, ...shop })
  })
  const scenario: LinkedScenario = {
    ...own,
    seed,
    // some banks only answer messages, so that no call advances their logs
    callersPerClient: random.chance(0.3) ? 0 : own.callersPerClient,
    neighbours,
    limits: generateLimits(random),
    incidents: generateIncidents(random, 1 + partitions, common.durationMs),
  }
  return random.chance(0.15) ? withRestore(scenario, random) : scenario
}

function generateTolerance(random: Random): FaultTolerance {
  return { faults: random.chance(0.12) ? 2 : 1, faultModel: random.chance(0.3) ? "crash" : "byzantine" }
}

function generatePartition(
  name: string,
  place: PartitionPlace,
  of: Common & FaultTolerance,
): PartitionScenario {
  const random = new Random(name)
  const { faults, faultModel, durationMs } = of
  const replicas = faultModel === "crash" ? faults + 1 : 2 * faults + 1
  const liars = generateLiars(random, "survive", faultModel, faults, replicas)
  const together = faults - liars.length
  const scenario: PartitionScenario = {
    ...of,
    seed: random.bits(),
    mode: LINKED_GROUPS,
    purpose: "survive",
    workload: "transfers",
    place,
    clients: 1,
    callersPerClient: random.integer(1, 3),
    liars,
    channelLies: random.shuffle(CHANNEL_LIES).slice(0, random.integer(2, 8)),
    liarsReform: false,
    events: [
      ...generateReplicaFaults(random, { replicas, liars, durationMs, together, mayFlip: false }),
      ...generateLogAndClientFaults(random, { clients: 1, durationMs }),
    ].toSorted((a, b) => a.atMs - b.atMs),
    brokenLog: undefined,
    deadlineMs: random.pick([2000, 10_000]),
    windowMax: 64,
    sessionLimits: SESSION_LIMITS,
    checkpointEveryBatches: random.pick([0, 15, 40, 100]),
    truncationMargin: random.pick([EFFECTIVELY_UNLIMITED, 0, 5]),
    actorBytesMax: random.pick([0, EFFECTIVELY_UNLIMITED]),
    dataShards: 0,
    spares: 0,
    sparesFromMs: 0,
    changes: [],
  }
  if (together > 0 || random.chance(0.35))
    return withRollout(withMembershipChanges(scenario, replicas), replicas)
  const quiet = liars.map(({ replica, rate }) => ({ replica, rate, lies: [], damageRate: 0 }))
  if (random.chance(0.4)) return { ...scenario, liars: quiet, liarsReform: true }
  return withHeir({ ...scenario, liars: quiet }, replicas, random)
}

/** May add a rolling restart with new builds. It starts early, so that it overlaps the calls, and loses no replica. */
function withRollout(scenario: PartitionScenario, replicas: number): PartitionScenario {
  const { rollout, events } = maybeAddRollingRestart(scenario, replicas)
  if (rollout === undefined) return scenario
  const restarts = rollout.restarts.map((restart) => ({
    ...restart,
    isLost: false,
    pauseMs: restart.pauseMs / 2,
  }))
  return { ...scenario, events, rollout: { fromMs: rollout.fromMs / 2, restarts } }
}

/** Replaces a liar, which keeps talking. A correct voter then becomes a liar, and forges the same batches. */
function withHeir(scenario: PartitionScenario, replicas: number, random: Random): PartitionScenario {
  const { liars, durationMs } = scenario
  const heirOf = liars[0]?.replica
  const correct = Array.from({ length: replicas }, (_, i) => i).filter((i) =>
    liars.every((liar) => liar.replica !== i),
  )
  const atMs = random.integer(300, durationMs / 2)
  return {
    ...scenario,
    spares: 1,
    liars: [...liars, { replica: random.pick(correct), lies: [], rate: 1, damageRate: 0, heirOf }],
    changes: [
      { kind: "replace", atMs, target: heirOf, copiedAfterMs: random.pick([0, 1000]), isContested: false },
    ],
  }
}

export function generateLimits(random: Random): MessagingLimits {
  const usual = DEFAULT_MESSAGING_LIMITS
  return {
    ...usual,
    hops: random.integer(4, 8),
    windowBatches: random.pick([1, 3, 8, usual.windowBatches]),
    perEntry: random.pick([1, 3, usual.perEntry]),
    classBacklogBytes: random.chance(0.15) ? random.integer(300, 3000) : usual.classBacklogBytes,
    partitionBacklogBytes: random.chance(0.2) ? random.integer(300, 3000) : usual.partitionBacklogBytes,
  }
}

export function generateIncidents(
  random: Random,
  partitions: number,
  durationMs: number,
): ReadonlyArray<Incident> {
  return Array.from({ length: random.integer(0, 5) }, (): Incident => {
    const when = { atMs: random.integer(0, durationMs), target: random.integer(0, partitions - 1) }
    const kind = random.pick(["limits", "pause", "retry", "drop", "unreachable"] as const)
    if (kind === "limits") return { ...when, kind, limits: generateLimits(random) }
    if (kind === "retry" || kind === "drop") return { ...when, kind }
    return { ...when, kind, durationMs: random.exponential(1500) }
  }).toSorted((a, b) => a.atMs - b.atMs)
}

/**
 * Restores one partition from a copy of its log. The copy must be complete, and nothing from the lost history may
 * still be on its way. The logs' clocks stay right, so that a reset skips none of the later messages.
 */
function withRestore(scenario: LinkedScenario, random: Random): LinkedScenario {
  const { durationMs, neighbours, network } = scenario
  const target = random.integer(0, neighbours.length)
  const prepare = <Of extends PartitionScenario>(partition: Of, index: number): Of => ({
    ...partition,
    rollout: undefined,
    events: partition.events.map((event) => ({ ...event, amount: 0.5 })),
    ...(index === target && {
      events: [],
      changes: [],
      spares: 0,
      truncationMargin: EFFECTIVELY_UNLIMITED,
      liars: partition.liars.filter(({ heirOf }) => heirOf === undefined),
    }),
  })
  const [backupAtMs, atMs] = [
    random.integer(300, durationMs * 0.3),
    random.integer(durationMs * 0.35, durationMs * 0.5),
  ]
  return {
    ...prepare(scenario, 0),
    network: { ...network, straggling: 0 },
    neighbours: neighbours.map((partition, i) => prepare(partition, i + 1)),
    incidents: [
      ...scenario.incidents,
      { kind: "restore", target, atMs, backupAtMs, isCareless: random.chance(0.6) },
    ],
  }
}
