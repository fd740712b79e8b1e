import { DEFAULT_LEADERLESS_LIMITS, type LeaderlessLimits } from "@lockstep/replication/leaderless"
import { type Fault, LOG_AND_CLIENT_FAULTS } from "../../scenario/faults.ts"
import { generateCrdtScenario } from "../../crdt/generate.ts"
import { generateWideAreaNetworkRates } from "../../cluster/network.ts"
import { Random } from "../../scheduler/random.ts"
import type { ScenarioConstraints } from "../../scenario/scenario.ts"
import { MEMBERSHIP_CHANGE_KINDS, type MembershipChange } from "../../cluster/operator.ts"
import type { LeaderlessScenario, QuorumSettings } from "./scenario.ts"
import { isDeletingSeed } from "../../crdt/workloads.ts"
import { LEADERLESS_WORKLOADS } from "./workloads.ts"

/**
 * Maximum durations of the three kinds of simulated run. A `dense` run is short, so that calls overlap. A
 * `long` run lasts until replicas give up on an unresponsive peer. Long runs are rarely generated, because
 * they cost ten times as much to simulate.
 */
const DURATIONS_MS_MAX = { dense: 3000, usual: 12_000, long: 110_000 }

/**
 * Generates a leaderless scenario from a seed. Starts from the multi-master scenario for the same seed, and
 * scales its calls and faults to a shorter run. Then adds quorum sizes and membership changes.
 */
export function generateLeaderlessScenario(seed: number, limits: ScenarioConstraints): LeaderlessScenario {
  const random = new Random(`leaderless ${seed}`)
  const world = generateCrdtScenario(seed, limits)
  const quorums = generateQuorums(random, limits.rules)
  const replicas = quorums.n + random.pick(quorums.n < 5 ? [0, 0, 1, 2] : [0, 1])
  const durationMs = Math.min(
    world.durationMs,
    DURATIONS_MS_MAX[random.chance(0.1) ? "long" : random.pick(["dense", "usual", "usual"] as const)],
  )
  const changes = random.chance(0.5) ? generateMembershipChanges(random, durationMs) : []
  const spares = changes.length > 0 ? random.integer(1, 2) : 0
  const targets = random.shuffle(Array.from({ length: replicas + spares }, (_, i) => i))
  const share = random.pick([0.2, 1, 1])
  const moments = [random.real() * durationMs, ...changes.map(({ atMs }) => atMs)]
  const pace = durationMs / world.durationMs
  const fitted = (fault: Fault): Fault => ({
    ...fault,
    atMs: fault.atMs * pace,
    durationMs: fault.durationMs * pace,
    target: LOG_AND_CLIENT_FAULTS.some((kind) => kind === fault.kind)
      ? fault.target
      : (targets[fault.target % targets.length] ?? 0),
  })
  const network = generateWideAreaNetworkRates(random)
  const scenario: LeaderlessScenario = {
    ...world,
    network,
    mode: "leaderless",
    setting: {
      ...world.setting,
      ...quorums,
      replicas,
      limits: random.pick([DEFAULT_LEADERLESS_LIMITS, generateLimits(random)]),
    },
    faults: targets.length,
    workload:
      limits.workload ??
      LEADERLESS_WORKLOADS[`${world.setting.conflicts.kind}${isDeletingSeed(seed) ? "-deleting" : ""}`].name,
    durationMs,
    events: [
      ...world.events.map(fitted).filter(() => random.chance(share)),
      ...(random.chance(0.5)
        ? [{ kind: "client-links", atMs: 0, durationMs, target: 0, amount: random.real() }]
        : []),
      ...moments.flatMap((atMs) => generateFaultsAround(random, atMs, targets)),
    ]
      .filter(({ atMs }) => atMs < durationMs)
      .toSorted((a, b) => a.atMs - b.atMs),
    deadlineMs: random.pick([1000, world.deadlineMs, world.deadlineMs]) + 40 * (network.latencyMs ?? 0),
    spares,
    sparesFromMs: random.pick([0, 0, random.real() * durationMs]),
    changes,
  }
  if (random.chance(0.1)) return withOneOutage(random, scenario)
  return limits.rules === undefined && random.chance(0.06) ? withPartialWrites(random, scenario) : scenario
}

/**
 * Returns a variant of the scenario with a network partition, in which writes reach fewer replicas than the
 * write quorum. Both sides of the partition still serve queries.
 */
function withPartialWrites(random: Random, scenario: LeaderlessScenario): LeaderlessScenario {
  const { setting, network } = scenario
  const durationMs = DURATIONS_MS_MAX.usual
  return {
    ...scenario,
    setting: { ...setting, n: setting.replicas, r: 1, w: setting.replicas, sloppy: false },
    network: { ...network, latencyMs: 0 },
    clients: 5,
    durationMs,
    deadlineMs: 1000,
    events: [{ kind: "split", atMs: random.real() * 1000, durationMs, target: 0, amount: 0 }],
    changes: [],
  }
}

/**
 * Returns a variant of the scenario with a single fault: one replica goes out of service until the fault
 * phase ends. Few call errors can be blamed on that fault, so the variant is a strict test of availability.
 */
function withOneOutage(random: Random, scenario: LeaderlessScenario): LeaderlessScenario {
  const { setting, network } = scenario
  const durationMs = DURATIONS_MS_MAX.usual
  const kind = random.pick(["crash", "pause", "isolate", "disk-lost", "disk-full"])
  return {
    ...scenario,
    setting: { ...setting, lingering: 0 },
    network: { ...network, loss: 0, straggling: 0, latencyMs: 0 },
    durationMs,
    deadlineMs: 2000,
    events: [{ kind, atMs: 1000, durationMs, target: random.integer(0, setting.replicas - 1), amount: 0 }],
    changes: [],
  }
}

function generateLimits(random: Random): LeaderlessLimits {
  return {
    jobsMax: random.pick([2, 8]),
    syncsMax: random.pick([4, 16]),
    hintsMax: random.pick([1, 3]),
    rowsMax: random.pick([1, 2]),
  }
}

/**
 * Generates the replication factor n and the read and write quorum sizes r and w, unless the class's mode
 * options (`rules`) specify them. Majority quorums are most likely, but any valid sizes can occur.
 */
function generateQuorums(random: Random, rules: ScenarioConstraints["rules"]): QuorumSettings {
  if (rules !== undefined)
    return {
      n: Number(rules["n"]),
      r: Number(rules["r"]),
      w: Number(rules["w"]),
      sloppy: rules["sloppy"] === true,
    }
  const n = random.pick([1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5])
  const size = (): number => (random.chance(0.5) ? Math.floor(n / 2) + 1 : random.integer(1, n))
  return { n, r: size(), w: size(), sloppy: random.chance(0.2) }
}

/**
 * Generates faults around the time `atMs`, which is often the time of a membership change. First, a network
 * fault or a crash makes some replicas miss writes or miss the new membership list. Sometimes a second fault
 * follows, in which a replica crashes or loses its disk. The result may also be empty.
 */
function generateFaultsAround(
  random: Random,
  atMs: number,
  targets: ReadonlyArray<number>,
): ReadonlyArray<Fault> {
  const fault = (kind: string, fromMs: number, untilMs: number): Fault => {
    const sinceMs = Math.max(0, atMs + fromMs)
    return {
      kind,
      atMs: sinceMs,
      durationMs: untilMs - fromMs,
      target: random.pick(targets),
      amount: random.real(),
    }
  }
  const cut = fault(
    random.pick(["links", "links", "aside", "split", "crash"]),
    -random.pick([0, 2000]),
    random.pick([20, 1000, 4000]),
  )
  const loss = fault(random.pick(["disk-lost", "crash"]), 1, random.pick([2, 100]))
  return random.pick([[], [cut], [cut], [cut, loss]])
}

function generateMembershipChanges(random: Random, durationMs: number): ReadonlyArray<MembershipChange> {
  return Array.from({ length: random.integer(1, 5) }, () => ({
    kind: random.pick([...MEMBERSHIP_CHANGE_KINDS, "replace"] as const),
    atMs: random.real() * durationMs,
    target: undefined,
    copiedAfterMs: random.pick([0, 50, 1000, 5000]),
    isContested: false,
  })).toSorted((a, b) => a.atMs - b.atMs)
}
