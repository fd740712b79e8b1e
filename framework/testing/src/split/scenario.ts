import { DEFAULT_MESSAGING_LIMITS, type MessagingLimits } from "@lockstep/replication"
import { SESSION_LIMITS } from "@lockstep/core"
import { generateNetworkRates } from "../cluster/network.ts"
import { MEMBERSHIP_CHANGE_KINDS } from "../cluster/operator.ts"
import { type Fault, generateLogAndClientFaults, REPLICA_FAULTS } from "../scenario/faults.ts"
import { shrinkByRemovingChunks } from "../scenario/remove-chunks.ts"
import type { Scenario, ScenarioConstraints } from "../scenario/scenario.ts"
import { EFFECTIVELY_UNLIMITED, Random } from "../scheduler/random.ts"

/**
 * Two linked groups that split: the shop and the bank. The scenario's own world runs no replica. The `target` of a
 * fault selects both a group, and one of its machines, partitions or clients.
 */
export interface SplitScenario<Of extends Scenario = Scenario> extends Scenario {
  readonly groups: ReadonlyArray<GroupPlan<Of>>
  readonly limits: MessagingLimits
  readonly incidents: ReadonlyArray<SplitIncident>
  /** The share of an operator's writes that arrive late, or once more. */
  readonly lateRate: number
  /** The share of the faults and chores that wait until an operator enters the next stage of a split. */
  readonly aimedRate: number
  /** Whether the shop has subscribers, and a caller that lists its keys. */
  readonly hasReaders: boolean
  /** Whether the logs' clocks skip a day while a partition is divided, so that idempotency keys expire. */
  readonly skipsDay: boolean
}

export interface GroupPlan<Of extends Scenario = Scenario> {
  /** The mode's settings for each partition. Its replicas and spares are the group's machines. */
  readonly each: Of
  /** The number of partitions at the start, and at least at the end. */
  readonly created: number
  readonly wanted: number
  readonly tags: boolean
  /** A group with one partition can turn tags on after its replicas have started. */
  readonly startsWithTags: boolean
  /** Whether a machine hosts only the partitions whose rosters list it. */
  readonly isPlaced: boolean
  readonly isRateLimited: boolean
  /** The mean delay before each step of a division, on the slowest machines. */
  readonly stepMsMax: number
  /** The indexes of the machines that are faulty throughout. They also lie to the operator. */
  readonly liars: ReadonlyArray<number>
}

/** An operator's action. `group` is an index into `groups`. */
export type SplitIncident = { readonly atMs: number; readonly group: number } & (
  | SplitCommandPlan
  /** Replaces some voters of one partition of a placed group. */
  | { readonly kind: "move"; readonly killedForMs: number }
  /** Changes the rosters of a group that is not placed. */
  | { readonly kind: (typeof MEMBERSHIP_CHANGE_KINDS)[number]; readonly copiedAfterMs: number }
  /** Restarts the machines one by one with the next build. */
  | { readonly kind: "rollout" }
  /** Retries the dead letters, writes the links again, or pauses the channels of one partition. */
  | { readonly kind: "retry" | "link" | "pause"; readonly durationMs: number }
)

/** One run of the operator's command. */
export interface SplitCommandPlan {
  readonly kind: "split"
  readonly partitions: number
  readonly holdMsMax: number
  readonly graceMs: number
  /** The process is killed after this time. */
  readonly lifeMs: number
  /** The next count, if the command is repeated with one as soon as it has succeeded. */
  readonly next?: number | undefined
}

/** The mode's part of a group's plan. */
export interface GroupTraits<Of extends Scenario> extends Pick<GroupPlan<Of>, "each" | "liars"> {
  readonly hasRollout: boolean
}

/** The counts that a group passes through. */
const GROWTHS: ReadonlyArray<ReadonlyArray<number>> = [
  [1, 2, 4],
  [1, 2, 4],
  [1, 2],
  [1, 2],
  [1, 3],
  [2, 4],
]

/** `traitsOf` completes the settings of a group's partitions. */
export function generateSplitScenario<Of extends Scenario>(
  seed: number,
  { mode = "", operations, transactions }: ScenarioConstraints,
  traitsOf: (common: Scenario, random: Random) => GroupTraits<Of>,
): SplitScenario<Of> {
  const random = new Random(`${mode} ${seed}`)
  const common = { ...generateCommon(seed, random), mode }
  const { durationMs } = common
  const growths = [random.pick(GROWTHS), random.chance(0.6) ? [1] : random.pick(GROWTHS)]
  const groups = growths.map((growth, group) => {
    const spares = random.pick([0, 0, 0, 1, 3])
    const { hasRollout, ...traits } = traitsOf({ ...common, ...generateStorage(random), spares }, random)
    const tags = random.chance(0.2) || transactions === true
    const plan: GroupPlan<Of> = {
      ...traits,
      created: growth[0] ?? 1,
      wanted: growth.at(-1) ?? 1,
      tags,
      startsWithTags: tags && (growth[0] !== 1 || random.chance(0.5)),
      isPlaced: spares > 1 || (spares > 0 && (hasRollout || random.chance(0.5))),
      stepMsMax: random.pick([1, 30, 30, 300]),
      isRateLimited: random.chance(0.15),
    }
    const rollouts = hasRollout ? [{ kind: "rollout" as const, atMs: random.integer(0, durationMs / 2) }] : []
    const own = [...generateSplits(growth, durationMs, random), ...generateChores(plan, durationMs, random)]
    return { plan, incidents: [...own, ...rollouts].map((incident) => Object.assign(incident, { group })) }
  })
  return {
    ...common,
    operations: operations ?? random.integer(10, 35),
    events: generateFaults(durationMs, random),
    groups: groups.map(({ plan }) => plan),
    limits: generateLimits(random),
    incidents: groups.flatMap(({ incidents }) => incidents).toSorted((a, b) => a.atMs - b.atMs),
    lateRate: random.pick([0, 0.1, 0.4]),
    aimedRate: random.pick([0, 0.5, 1]),
    hasReaders: random.chance(0.3),
    skipsDay: random.chance(0.1),
  }
}

export function* smallerSplitScenariosOf<Of extends Scenario>(
  scenario: SplitScenario<Of>,
): Generator<SplitScenario<Of>> {
  yield* shrinkByRemovingChunks(scenario.incidents, (incidents) => ({ ...scenario, incidents }))
  if (scenario.hasReaders) yield { ...scenario, hasReaders: false }
  if (scenario.lateRate > 0) yield { ...scenario, lateRate: 0 }
  for (const [index, plan] of scenario.groups.entries())
    if (plan.wanted > plan.created)
      yield { ...scenario, groups: scenario.groups.with(index, { ...plan, wanted: plan.created }) }
}

function generateCommon(seed: number, random: Random): Omit<Scenario, "mode"> {
  return {
    ...generateStorage(random),
    seed,
    purpose: "survive",
    faults: 1,
    workload: "transfers",
    clients: 2,
    callersPerClient: 0,
    operations: 0,
    durationMs: random.integer(3000, 8000),
    network: generateNetworkRates(random),
    events: [],
    brokenLog: undefined,
    deadlineMs: random.pick([500, 2000, 10_000]),
    windowMax: 64,
    sessionLimits: SESSION_LIMITS,
    spares: 0,
    sparesFromMs: 0,
    changes: [],
    staleRosterRate: random.pick([0, 0.1, 0.3]),
  }
}

function generateStorage(
  random: Random,
): Pick<Scenario, "actorBytesMax" | "checkpointEveryBatches" | "truncationMargin"> {
  return {
    checkpointEveryBatches: random.pick([8, 30, 100]),
    truncationMargin: random.pick([EFFECTIVELY_UNLIMITED, 0, 0, 5]),
    actorBytesMax: random.pick([0, EFFECTIVELY_UNLIMITED]),
  }
}

type Timed<Of> = Of extends unknown ? Omit<Of, "group"> : never

/** One operator follows the growth. Others overlap with it, are killed, give up early, or want other counts. */
function generateSplits(
  [created = 1, partitions, next]: ReadonlyArray<number>,
  durationMs: number,
  random: Random,
): ReadonlyArray<Timed<SplitIncident>> {
  if (partitions === undefined) return []
  const counts = [partitions, partitions, next ?? partitions, next ?? 2 * created]
  return Array.from({ length: random.integer(1, 4) }, (_, index) => ({
    kind: "split",
    atMs: random.integer(0, index === 0 ? durationMs / 4 : durationMs),
    partitions: index === 0 ? partitions : random.pick(counts),
    next,
    holdMsMax: random.pick([random.exponential(100), random.exponential(1000), 5000, 5000]),
    graceMs: random.pick([0, 0, 300]),
    lifeMs: random.chance(0.3) ? random.exponential(1000) : EFFECTIVELY_UNLIMITED,
  }))
}

function generateChores(
  plan: GroupPlan,
  durationMs: number,
  random: Random,
): ReadonlyArray<Timed<SplitIncident>> {
  const rosters = Array.from({ length: plan.each.spares > 0 ? random.integer(1, 3) : 0 }, () => {
    const [atMs, lateMs] = [random.integer(0, durationMs), random.pick([0, random.exponential(1000)])]
    return plan.isPlaced
      ? { kind: "move" as const, atMs: atMs / 2, killedForMs: lateMs }
      : { kind: random.pick(MEMBERSHIP_CHANGE_KINDS), atMs, copiedAfterMs: lateMs }
  })
  const channels = Array.from({ length: random.integer(0, 2) }, () => ({
    kind: random.pick(["retry", "link", "pause"] as const),
    atMs: random.integer(0, durationMs),
    durationMs: random.exponential(1000),
  }))
  return [...rosters, ...channels]
}

function generateFaults(durationMs: number, random: Random): ReadonlyArray<Fault> {
  const kinds = random
    .shuffle([...REPLICA_FAULTS, "crash", "disk-lost", "disk-slow", "unreachable"])
    .slice(0, 4)
  const ofMachines = Array.from({ length: random.integer(0, 8) }, () => ({
    kind: random.pick(kinds),
    atMs: random.integer(0, durationMs - 1),
    durationMs: random.exponential(random.pick([100, 1000])),
    target: random.integer(0, 59),
    amount: random.real(),
  }))
  return [...ofMachines, ...generateLogAndClientFaults(random, { clients: 60, durationMs })].toSorted(
    (a, b) => a.atMs - b.atMs,
  )
}

function generateLimits(random: Random): MessagingLimits {
  const usual = DEFAULT_MESSAGING_LIMITS
  return {
    ...usual,
    hops: 6,
    windowBatches: random.pick([1, 8, usual.windowBatches]),
    perEntry: random.pick([1, 1, 3, usual.perEntry]),
    classBacklogBytes: random.chance(0.15) ? random.integer(300, 3000) : usual.classBacklogBytes,
    partitionBacklogBytes: random.chance(0.15) ? random.integer(300, 3000) : usual.partitionBacklogBytes,
    eventBytes: random.chance(0.25) ? random.integer(500, 2000) : usual.eventBytes,
  }
}
