import type { FaultModel } from "@lockstep/core"
import { generateBrokenLogFault } from "../../scenario/broken-log-fault.ts"
import { generateLogAndClientFaults, type Fault, REPLICA_FAULTS } from "../../scenario/faults.ts"
import { withMembershipChanges, isReplicaFault } from "../../scenario/membership.ts"
import { generateNetworkRates } from "../../cluster/network.ts"
import { EFFECTIVELY_UNLIMITED, Random } from "../../scheduler/random.ts"
import type { ScenarioPurpose, ScenarioConstraints } from "../../scenario/scenario.ts"
import type { MembershipChange } from "../../cluster/operator.ts"
import { generateSessionLimits } from "../../scenario/session-limits.ts"
import { TABLE_WORKLOADS } from "../../workloads/tables.ts"
import { TRANSACTION_WORKLOADS } from "../../workloads/transactions.ts"
import { WORKLOADS } from "../../workloads/workloads.ts"
import { BYZANTINE_BEHAVIOURS } from "./liar.ts"
import { maybeAddRateLimits } from "./rate-limits.ts"
import { maybeAddRollingRestart } from "./rollout.ts"
import { type LyingReplica, MEMORY_BIT_FLIP_FAULT, type StateMachineScenario } from "./scenario.ts"
import { maybeAddSurgeVoter } from "./surge.ts"
import { maybeAddUpgrade } from "./upgrade.ts"
import { maybeAddStuckCalls } from "./stuck-calls.ts"

/** Time allowed for a replica to recover fully after its fault has ended. */
const RECOVERY_MS = 5000

/** Generates a state machine scenario from a seed. */
export function generateStateMachineScenario(
  seed: number,
  limits: ScenarioConstraints,
): StateMachineScenario {
  const random = new Random(seed)
  const dice = random.real()
  const survives = dice < 0.7 || limits.stuckCalls === true
  const purpose = limits.purpose ?? (survives ? "survive" : dice < 0.85 ? "exceed" : "broken-log")
  // the crash fault model trusts the replicas, and therefore the log too, so it is never tested with a broken
  // log
  const faultModel = purpose === "survive" && random.chance(0.15) ? "crash" : "byzantine"
  const faults = random.chance(0.2) ? 2 : 1
  const replicas = faultModel === "crash" ? faults + 1 : 2 * faults + 1
  const durationMs = random.integer(5000, 20_000)
  const clients = random.integer(1, 4)
  const liars = generateLiars(random, purpose, faultModel, faults, replicas)
  const survivable = purpose === "survive" ? faults - liars.length : purpose === "exceed" ? 1 : 0
  const events = [
    ...generateReplicaFaults(random, {
      replicas,
      liars,
      durationMs,
      together: survivable,
      mayFlip: purpose === "survive" && faultModel === "byzantine" && liars.length === 0,
    }),
    ...(purpose === "broken-log" ? [] : generateLogAndClientFaults(random, { clients, durationMs })),
  ].toSorted((a, b) => a.atMs - b.atMs)
  const flips = events.some(({ kind }) => kind === MEMORY_BIT_FLIP_FAULT)
  const scenario: StateMachineScenario = {
    seed,
    mode: "state-machine",
    purpose,
    faults,
    faultModel,
    workload: limits.workload ?? random.pick(WORKLOADS).name,
    clients,
    callersPerClient: random.integer(1, 4),
    operations: limits.operations ?? random.integer(60, 240),
    durationMs,
    network: generateNetworkRates(random),
    liars,
    events,
    brokenLog:
      purpose === "broken-log" ? generateBrokenLogFault(random, { durationMs, replicas }) : undefined,
    deadlineMs: random.pick([2000, 10_000]),
    windowMax: random.pick([1, 4, 64]),
    sessionLimits: generateSessionLimits(seed, random.chance(0.25) ? random.integer(1, 6) : undefined),
    checkpointEveryBatches: random.pick(flips ? [3, 10] : [0, 3, 10, 30]),
    truncationMargin:
      purpose === "broken-log" ? EFFECTIVELY_UNLIMITED : random.pick([EFFECTIVELY_UNLIMITED, 0, 5, 60]),
    actorBytesMax: random.pick([0, 2000, EFFECTIVELY_UNLIMITED]),
    dataShards: faultModel === "byzantine" && random.chance(0.3) ? random.integer(2, faults + 1) : 0,
    spares: 0,
    sparesFromMs: 0,
    changes: [],
  }
  if (limits.unmounted === true) return { ...scenario, liars: [] }
  return withOperations(scenario, replicas, limits)
}

/** Adds the changes that operators make, and the calls that exceed the watchdog's limit. */
function withOperations(
  scenario: StateMachineScenario,
  replicas: number,
  limits: ScenarioConstraints,
): StateMachineScenario {
  const workload = [...WORKLOADS, ...TABLE_WORKLOADS, ...TRANSACTION_WORKLOADS].find(
    ({ name }) => name === scenario.workload,
  )
  const changed = withMembershipChanges(scenario, replicas, (drawn) =>
    withSuccessorLiar(scenario, replicas, drawn),
  )
  const upgraded = maybeAddUpgrade(maybeAddRateLimits(changed, limits), replicas, workload)
  const rolled =
    limits.oneBuild === true ? upgraded : maybeAddSurgeVoter(maybeAddRollingRestart(upgraded, replicas))
  return maybeAddStuckCalls(rolled, limits)
}

export function generateLiars(
  random: Random,
  purpose: ScenarioPurpose,
  faultModel: FaultModel,
  faults: number,
  replicas: number,
): ReadonlyArray<LyingReplica> {
  if (faultModel === "crash" || purpose === "broken-log") return []
  const count =
    purpose === "exceed"
      ? random.integer(faults + 1, replicas)
      : random.chance(0.6)
        ? random.integer(1, faults)
        : 0
  const names = random.shuffle(Array.from({ length: replicas }, (_, i) => i)).slice(0, count)
  return names.map((replica) => ({
    replica,
    lies: random.shuffle(BYZANTINE_BEHAVIOURS).slice(0, random.integer(1, 4)),
    rate: random.pick([0.05, 0.3, 1]),
    // two builds with the same bug can agree on a wrong result; no protocol can mask that, so such a run
    // proves nothing
    damageRate: purpose === "exceed" ? 0 : random.pick([0, 0, 0.02, 0.2]),
  }))
}

/**
 * Generates replica faults. At most `options.together` replicas are faulty or still recovering from a fault
 * at any one time.
 */
export function generateReplicaFaults(
  random: Random,
  options: {
    readonly replicas: number
    readonly liars: ReadonlyArray<LyingReplica>
    readonly durationMs: number
    readonly together: number
    readonly mayFlip: boolean
  },
): ReadonlyArray<Fault> {
  const kinds = random.shuffle(REPLICA_FAULTS).slice(0, random.integer(1, REPLICA_FAULTS.length))
  const faults: Array<Fault> = []
  const honest = Array.from({ length: options.replicas }, (_, i) => i).filter(
    (i) => !options.liars.some(({ replica }) => replica === i),
  )
  if (honest.length === 0 || options.together <= 0) return faults
  if (options.mayFlip && random.chance(0.15))
    return [
      {
        kind: MEMORY_BIT_FLIP_FAULT,
        atMs: options.durationMs / 4,
        durationMs: 0,
        target: random.pick(honest),
        amount: 0,
      },
    ]
  for (let lane = 0; lane < options.together; lane++) {
    const own = honest.filter((_, i) => i % options.together === lane)
    for (let atMs = random.exponential(3000); atMs < options.durationMs && own.length > 0;) {
      const durationMs = random.exponential(2000)
      faults.push({
        kind: random.pick(kinds),
        atMs,
        durationMs,
        target: random.pick(own),
        amount: random.real(),
      })
      atMs += durationMs + RECOVERY_MS + random.exponential(1000)
    }
  }
  return faults
}

/**
 * Randomly extends the scenario with another Byzantine replica, which starts lying only after an existing
 * Byzantine replica has been removed from the voters. The number of lying voters therefore never increases.
 */
function withSuccessorLiar(
  world: StateMachineScenario,
  replicas: number,
  random: Random,
): StateMachineScenario {
  const [first] = world.liars
  if (first === undefined || !random.chance(0.6)) return world
  const honest = Array.from({ length: replicas }, (_, i) => i).filter(
    (i) => !world.liars.some(({ replica }) => replica === i),
  )
  const heir: LyingReplica = {
    replica: random.pick(honest),
    lies: random.chance(0.5) ? ["wrong-value", "wrong-state-attested"] : ["wrong-value"],
    rate: random.pick([0.3, 1]),
    damageRate: 0,
    heirOf: first.replica,
  }
  return {
    ...world,
    changes: [liarReplacement(heir, world.durationMs, random)],
    liars: [...world.liars, heir],
    events: world.events.filter((event) => !isReplicaFault(event) || event.target !== heir.replica),
  }
}

/**
 * Returns a membership change that replaces a Byzantine replica. `heir` describes a second Byzantine replica,
 * which behaves correctly until the first one is removed. `heir.heirOf` is the index of the replica to
 * replace.
 */
function liarReplacement(heir: LyingReplica, durationMs: number, random: Random): MembershipChange {
  return {
    kind: "replace",
    atMs: random.integer(durationMs / 10, durationMs / 3),
    target: heir.heirOf,
    copiedAfterMs: random.pick([0, random.exponential(1000), random.exponential(5000)]),
    isContested: false,
  }
}
