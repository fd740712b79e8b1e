import { crdt, lastWriteWins } from "@lockstep/replication"
import { generateWideAreaNetworkRates } from "../cluster/network.ts"
import { EFFECTIVELY_UNLIMITED, Random } from "../scheduler/random.ts"
import type { ScenarioConstraints } from "../scenario/scenario.ts"
import { MEMBERSHIP_CHANGE_KINDS, type MembershipChange } from "../cluster/operator.ts"
import { generateSessionLimits } from "../scenario/session-limits.ts"
import { generateLogAndClientFaults, type Fault, DISK_LOSS_FAULTS } from "../scenario/faults.ts"
import { CRDT_FAULTS, type CrdtScenario, type CrdtSetting } from "./scenario.ts"
import { CRDT_WORKLOADS, DELETING_WORKLOADS, isDeletingSeed } from "./workloads.ts"

/** Generates a multi-master scenario from a seed. Leaderless scenarios are derived from it. */
export function generateCrdtScenario(seed: number, limits: ScenarioConstraints): CrdtScenario {
  const random = new Random(`multi-master ${seed}`)
  const setting = generateSetting(random, limits.rules)
  const { replicas, conflicts } = setting
  const isLong = random.chance(0.05)
  const durationMs = isLong ? random.integer(150_000, 300_000) : random.integer(6000, 20_000)
  const clients = random.pick([2, 3, 3, 5])
  const changes = Array.from({ length: random.pick([0, 0, 0, 1, 2]) }, () =>
    generateMembershipChange(random, durationMs),
  )
  const spares = changes.filter(({ kind }) => kind !== "remove").length
  const workloads = isDeletingSeed(seed) ? DELETING_WORKLOADS : CRDT_WORKLOADS
  const workload = random.pick(Object.values(workloads).filter(({ kind }) => kind === conflicts.kind))
  const events = [
    ...(isLong ? [generateLongSplit(random, durationMs)] : []),
    ...generateReplicaFaults(random, { replicas: replicas + spares, durationMs }).flatMap((fault) =>
      withFollowUpFault(random, fault),
    ),
    ...generateLogAndClientFaults(random, { clients, durationMs }),
  ]
  return {
    seed,
    mode: "multi-master",
    setting,
    purpose: "survive", // always: there is no log to break and no voting
    faults: replicas,
    workload: limits.workload ?? workload.name,
    clients,
    callersPerClient: random.integer(1, 3),
    operations: limits.operations ?? random.integer(30, 90),
    durationMs,
    network: generateWideAreaNetworkRates(random),
    events: events.filter(({ atMs }) => atMs < durationMs).toSorted((a, b) => a.atMs - b.atMs),
    brokenLog: undefined,
    deadlineMs: random.pick([2000, 10_000]),
    windowMax: random.pick([1, 4, 64]),
    sessionLimits: generateSessionLimits(seed, new Random(`sessions ${seed}`).chance(0.1) ? 2 : undefined),
    checkpointEveryBatches: random.pick([3, 10, 30, EFFECTIVELY_UNLIMITED]),
    truncationMargin: EFFECTIVELY_UNLIMITED,
    actorBytesMax: random.pick([0, 1000, EFFECTIVELY_UNLIMITED]),
    spares,
    sparesFromMs: (random.real() * durationMs) / 2,
    changes,
  }
}

/**
 * Generates random settings for a CRDT scenario. If the class's mode options (`rules`) name a conflict
 * resolution strategy, that strategy is used instead of a random one.
 */
function generateSetting(random: Random, rules: ScenarioConstraints["rules"]): CrdtSetting {
  const clockErrorMs = random.pick([100, 500, 5000])
  const kind = rules?.["conflicts"] ?? random.pick(["crdt", "last-write-wins"] as const)
  return {
    conflicts: kind === "crdt" ? crdt({ clockErrorMs }) : lastWriteWins({ clockErrorMs }),
    replicas: random.pick([3, 3, 4, 5]),
    lingering: random.pick([0, 0.02, 0.1]),
    bufferedRecordsMax: random.pick([1, 4, 16_384]),
    acceptsDataLoss: random.chance(0.1),
  }
}

function generateMembershipChange(random: Random, worldMs: number): MembershipChange {
  return {
    kind: random.pick(MEMBERSHIP_CHANGE_KINDS),
    atMs: random.real() * worldMs,
    target: undefined,
    copiedAfterMs: random.pick([10, 1000, 3000]),
    isContested: false,
  }
}

/** Generates a network partition of at least two minutes, so that the sides build up a large backlog. */
function generateLongSplit(random: Random, worldMs: number): Fault {
  const durationMs = random.integer(120_000, worldMs)
  const atMs = random.integer(0, worldMs - durationMs)
  return { kind: "split", atMs, durationMs, target: 0, amount: random.real() }
}

/**
 * Returns `fault`, sometimes followed by a second fault that starts when the affected replica restarts. After
 * a disk loss, the second fault cuts the replica off from its peers. After a crash, the second fault sets the
 * replica's clock back.
 */
function withFollowUpFault(random: Random, fault: Fault): ReadonlyArray<Fault> {
  const isDiskLoss = DISK_LOSS_FAULTS.has(fault.kind)
  if (!(isDiskLoss || fault.kind === "crash") || random.chance(0.5)) return [fault]
  const then = { ...fault, atMs: fault.atMs + fault.durationMs, durationMs: random.integer(1000, 8000) }
  return [
    fault,
    isDiskLoss ? { ...then, kind: "aside" } : { ...then, kind: "clock", amount: random.real() / 2 },
  ]
}

/** Generates replica faults. They may hit all replicas at once, because no replica depends on another. */
function generateReplicaFaults(
  random: Random,
  { replicas, durationMs }: { readonly replicas: number; readonly durationMs: number },
): ReadonlyArray<Fault> {
  const kinds = random.shuffle(CRDT_FAULTS).slice(0, random.integer(0, CRDT_FAULTS.length))
  const faults: Array<Fault> = []
  if (kinds.length === 0) return faults
  const meanMs = durationMs / random.pick([3, 8, 20])
  const lastMs = random.pick([300, 2000, durationMs / 4])
  for (let atMs = random.exponential(meanMs); atMs < durationMs; atMs += random.exponential(meanMs))
    faults.push({
      kind: random.pick(kinds),
      atMs,
      durationMs: random.exponential(lastMs),
      target: random.integer(0, replicas - 1),
      amount: random.real(),
    })
  return faults
}
