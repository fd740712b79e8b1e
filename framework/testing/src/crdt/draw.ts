import { crdt, lastWriteWins } from "@lockstep/replication"
import { drawWideAreaRates } from "../cluster/network.ts"
import { NEVER, Random } from "../simulator/random.ts"
import { MEMBERSHIP_CHANGES, type MembershipChange, type ScenarioLimits } from "../simulator/scenario.ts"
import { drawSessionLimits } from "../simulator/session-limits.ts"
import { drawOtherFaults, type Fault, ROBS } from "../faults/faults.ts"
import { MULTI_MASTER_FAULTS, type MultiMasterScenario, type Setting } from "./scenario.ts"
import { MULTI_MASTER_WORKLOADS } from "./workloads.ts"

/** Draws a run of the multi-master mode. */
export function drawMultiMaster(seed: number, limits: ScenarioLimits): MultiMasterScenario {
  const random = new Random(`multi-master ${seed}`)
  const setting = drawSetting(random, limits.rules)
  const { replicas, conflicts } = setting
  const isLong = random.chance(0.05)
  const durationMs = isLong ? random.integer(150_000, 300_000) : random.integer(6000, 20_000)
  const clients = random.pick([2, 3, 3, 5])
  const changes = Array.from({ length: random.pick([0, 0, 0, 1, 2]) }, () => drawChange(random, durationMs))
  const spares = changes.filter(({ kind }) => kind !== "remove").length
  const workload = random.pick(
    Object.values(MULTI_MASTER_WORKLOADS).filter(({ kind }) => kind === conflicts.kind),
  )
  const events = [
    ...(isLong ? [drawLongSplit(random, durationMs)] : []),
    ...drawReplicaFaults(random, { replicas: replicas + spares, durationMs }).flatMap((fault) =>
      aggravated(random, fault),
    ),
    ...drawOtherFaults(random, { clients, durationMs }),
  ]
  return {
    seed,
    mode: "multi-master",
    setting,
    purpose: "survive", // whatever goes wrong: there is no log to break, and nobody votes
    faults: replicas,
    workload: limits.workload ?? workload.name,
    clients,
    callersPerClient: random.integer(1, 3),
    operations: limits.operations ?? random.integer(30, 90),
    durationMs,
    network: drawWideAreaRates(random),
    events: events.filter(({ atMs }) => atMs < durationMs).toSorted((a, b) => a.atMs - b.atMs),
    brokenLog: undefined,
    deadlineMs: random.pick([2000, 10_000]),
    windowMax: random.pick([1, 4, 64]),
    sessionLimits: drawSessionLimits(seed),
    checkpointEveryBatches: random.pick([3, 10, 30, NEVER]),
    truncationMargin: NEVER,
    actorBytesMax: random.pick([0, 1000, NEVER]),
    spares,
    sparesFromMs: (random.real() * durationMs) / 2,
    changes,
  }
}

/** What a class states is not drawn. */
function drawSetting(random: Random, rules: ScenarioLimits["rules"]): Setting {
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

function drawChange(random: Random, worldMs: number): MembershipChange {
  return {
    kind: random.pick(MEMBERSHIP_CHANGES),
    atMs: random.real() * worldMs,
    target: undefined,
    copiedAfterMs: random.pick([10, 1000, 3000]),
    isContested: false,
  }
}

/** Sides that are apart for two minutes or more have much to tell each other. */
function drawLongSplit(random: Random, worldMs: number): Fault {
  const durationMs = random.integer(120_000, worldMs)
  const atMs = random.integer(0, worldMs - durationMs)
  return { kind: "split", atMs, durationMs, target: 0, amount: random.real() }
}

/** Now and then a replica comes back where it is hardest: with a robbed disk and no peer to tell it so, or with a clock that went back. */
function aggravated(random: Random, fault: Fault): ReadonlyArray<Fault> {
  const isRobbed = ROBS.has(fault.kind)
  if (!(isRobbed || fault.kind === "crash") || random.chance(0.5)) return [fault]
  const then = { ...fault, atMs: fault.atMs + fault.durationMs, durationMs: random.integer(1000, 8000) }
  return [
    fault,
    isRobbed ? { ...then, kind: "aside" } : { ...then, kind: "clock", amount: random.real() / 2 },
  ]
}

/** All replicas may be struck at a time: none needs another. */
function drawReplicaFaults(
  random: Random,
  { replicas, durationMs }: { readonly replicas: number; readonly durationMs: number },
): ReadonlyArray<Fault> {
  const kinds = random.shuffle(MULTI_MASTER_FAULTS).slice(0, random.integer(0, MULTI_MASTER_FAULTS.length))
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
