import { type ActorDefinition, classVersionsOf } from "@lockstep/actor"
import {
  type Build,
  type Digest,
  digest,
  type Entry,
  type Roster,
  rosterRejectionReason,
  SEMANTICS_VERSION,
} from "@lockstep/core"
import { ActiveBuildTracker, STATE_MACHINE_ENTRIES, type BuildActivation } from "@lockstep/replication"
import type { Operation } from "../../checkers/history.ts"
import { stopGracefully } from "../../cluster/graceful-stop.ts"
import type { SimulatedLog } from "../../cluster/log.ts"
import { isReplicaFault } from "../../scenario/membership.ts"
import { Random } from "../../scheduler/random.ts"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import {
  MEMORY_BIT_FLIP_FAULT,
  type PlannedRestart,
  type RollingRestart,
  type StateMachineScenario,
} from "./scenario.ts"
import type { SimulatedSurgeVoter } from "./surge.ts"
import type { EventSchedule } from "../../scheduler/schedule.ts"

export const BUILD_NUMBERS: ReadonlyArray<number> = [0, 1, 2]

/** Interval at which the supervisor checks whether a restarted replica is ready. */
const POLL_INTERVAL_MS = 50
/** The time limits of a graceful shutdown, as a manifest sets them by default. */
const SHUTDOWN = { drainMs: 10_000, killAfterMs: 30_000 }
/** An operator reads the status of a replica that is still not ready after this time. */
const OPERATOR_AFTER_MS = 15_000

/**
 * Randomly adds a rolling restart to the scenario, in which the replicas switch to new code one at a time.
 * Returns the scenario unchanged if the group could not tolerate the restarts.
 */
export function maybeAddRollingRestart(world: StateMachineScenario, replicas: number): StateMachineScenario {
  // a separate generator, so that the rest of the scenario is the same with or without a rollout
  const random = new Random(`rollout ${world.seed}`)
  const { purpose, durationMs, dataShards, checkpointEveryBatches, faults, liars } = world
  const isPossible =
    purpose === "survive" && dataShards === 0 && checkpointEveryBatches > 0 && liars.length < faults
  const isFree = world.upgrade === undefined && world.changes.length === 0 && world.spares === 0
  if (!isPossible || !isFree || !random.chance(0.5)) return world
  const restarts: Array<PlannedRestart> = []
  const mayLose = world.faultModel === "byzantine"
  const roll = (order: ReadonlyArray<number>, build: number): void => {
    for (const replica of order)
      restarts.push({
        replica,
        build,
        how: random.chance(0.7) ? "drained" : "killed",
        isLost: false,
        downMs: random.exponential(400),
        pauseMs: random.exponential(600),
      })
  }
  const all = (): ReadonlyArray<number> => random.shuffle(Array.from({ length: replicas }, (_, i) => i))
  const begun = all().slice(0, random.integer(0, replicas))
  if (random.chance(0.3)) {
    roll(begun, 1)
    roll(begun, 0)
  }
  roll(all(), 1)
  if (random.chance(0.2)) roll(all(), random.pick([0, 2]))
  else if (mayLose && random.chance(0.15)) {
    const at = restarts.length - random.integer(1, replicas)
    // with one replica lost, killing a second would exceed f, so the remaining replicas are drained
    for (const [i, restart] of restarts.entries())
      if (i >= at) restarts[i] = { ...restart, isLost: i === at, how: i === at ? restart.how : "drained" }
  }
  return {
    ...world,
    // A restarting replica uses up the fault budget. A flipped bit stays, because the voters heal it.
    events: world.events.filter((event) => !isReplicaFault(event)),
    rollout: { fromMs: rolloutStartMs(random, durationMs / 2), restarts },
  }
}

/**
 * In half the worlds that have no liar, flips a bit in one voter's memory, shortly before the scenario's
 * rollout or during it.
 */
export function withCorruptedVoter(scenario: StateMachineScenario): StateMachineScenario {
  const { rollout, liars, faultModel, faults, events, durationMs, seed } = scenario
  if (rollout === undefined || faultModel !== "byzantine" || liars.length > 0) return scenario
  const random = new Random(`corrupted voter ${seed}`)
  if (!new Random(`is corrupted ${seed}`).chance(0.5)) return scenario
  const atMs = Math.min(Math.max(0, rollout.fromMs + random.integer(-1000, 3000)), durationMs / 2)
  const flip = {
    kind: MEMORY_BIT_FLIP_FAULT,
    atMs,
    durationMs: 0,
    target: random.integer(0, 2 * faults),
    amount: 0,
  }
  return { ...scenario, events: [...events, flip].toSorted((a, b) => a.atMs - b.atMs) }
}

/** Returns the start of a rollout. Many begin among the log's first entries, before any build is active. */
export function rolloutStartMs(random: Random, msMax: number): number {
  const anyMs = random.integer(0, msMax)
  return random.chance(0.35) ? random.exponential(random.pick([5, 50])) : anyMs
}

/** Simulates a supervisor's rolling restart: each replica restarts only after the previous one is ready. */
export class SimulatedRollout {
  readonly #schedule: EventSchedule
  readonly #rolling: RollingRestart
  readonly #replicas: () => ReadonlyArray<SimulatedReplica>
  /** Whether the run is over, so that no more replicas are restarted. */
  readonly #isOver: () => boolean
  readonly #surge: SimulatedSurgeVoter | undefined
  readonly #log: SimulatedLog
  readonly #correctVoters: () => ReadonlyArray<number>
  readonly #builds = new Map<number, number>()
  /** The positions of the checkpoints that replicas have taken before the log named a build. */
  readonly earlyCheckpoints = new Set<number>()
  /** Number of completed restarts. */
  done = 0
  /** Whether an operator steps in. Within f faults, a rollout must never need one. */
  exceedsFaults: boolean

  constructor(options: {
    readonly schedule: EventSchedule
    readonly log: SimulatedLog
    readonly rolling: RollingRestart
    readonly replicas: () => ReadonlyArray<SimulatedReplica>
    readonly surge: SimulatedSurgeVoter | undefined
    readonly isOver: () => boolean
    readonly exceedsFaults: boolean
    readonly correctVoters: () => ReadonlyArray<number>
  }) {
    this.#log = options.log
    this.exceedsFaults = options.exceedsFaults
    this.#correctVoters = options.correctVoters
    this.#surge = options.surge
    this.#schedule = options.schedule
    this.#rolling = options.rolling
    this.#replicas = options.replicas
    this.#isOver = options.isOver
  }

  /**
   * Returns the number of the build that the replica with this index will run at its next start. The initial
   * build is 0.
   */
  buildOf(index: number): number {
    const isSurge = this.#surge !== undefined && index === this.#surge.index
    return isSurge ? this.#surge.build : (this.#builds.get(index) ?? 0)
  }

  /** Sets the build of a replica's next start, for a supervisor that restarts whole machines. */
  deploy(index: number, build: number): void {
    this.#builds.set(index, build)
  }

  /** Returns the classes of the build that the replica with this index will run at its next start. */
  definitionsOf(
    index: number,
    base: ReadonlyMap<string, ActorDefinition>,
  ): ReadonlyMap<string, ActorDefinition> {
    const number = this.buildOf(index)
    const definitions = withBuildNumberInResults(base, number)
    const [model] = definitions.values()
    if (number !== this.#rolling.widerBuild || model === undefined) return definitions
    return new Map([...definitions, ["Added", { ...model, type: "Added" }]])
  }

  get isDone(): boolean {
    return this.done === this.#rolling.restarts.length
  }

  schedule(): void {
    this.#schedule.after(this.#rolling.fromMs, "a rolling restart begins", () => this.#next())
  }

  #next(): void {
    const restart = this.#isOver() ? undefined : this.#rolling.restarts[this.done]
    if (restart === undefined) this.#surge?.remove(() => undefined)
    else if (this.#surge === undefined) this.#restart(restart)
    else this.#surge.prepare(this.done, restart.build, () => this.#restart(restart))
  }

  #restart(restart: PlannedRestart, onReady = (): void => this.#pause(restart)): void {
    const replica = this.#replicas()[restart.replica]
    if (replica === undefined) return
    const look = (waitedMs: number): void => {
      const { caughtUp, waits = "", build } = replica.protocol?.status ?? {}
      if (restart.isLost || replica.isRetired || caughtUp === true) return onReady()
      const advised = /Have (\d+) of the group's voters run the old build/.exec(waits)?.[1]
      if (this.exceedsFaults && waitedMs >= OPERATOR_AFTER_MS && advised !== undefined)
        return this.#vouch(Number(advised), buildNumberOf(build?.stated), () => look(OPERATOR_AFTER_MS / 2))
      this.#schedule.after(POLL_INTERVAL_MS, "a supervisor looks", () => look(waitedMs + POLL_INTERVAL_MS))
    }
    const start = (): void => {
      // set this first, so that any restart of the replica uses the new build
      this.#builds.set(restart.replica, restart.build)
      this.#schedule.after(restart.downMs, `${replica.replica} gets build ${restart.build}`, () => {
        if (!restart.isLost) replica.start()
        if (restart.isHasty !== true) look(0)
      })
      if (restart.isHasty === true) onReady()
    }
    if (restart.how === "drained") return this.#drain(replica, start)
    replica.crash()
    start()
  }

  /** A drain that an outage of the log cuts off is a kill. Beside a lost replica, that is one fault too many. */
  #drain(replica: SimulatedReplica, onStopped: () => void): void {
    const sinceMs = this.#schedule.nowMs
    const hasLost = this.#rolling.restarts.slice(0, this.done).some(({ isLost }) => isLost)
    stopGracefully(replica, {
      schedule: this.#schedule,
      ...SHUTDOWN,
      onStopped: ({ mayLeave }) => {
        this.exceedsFaults ||= hasLost && mayLeave === false && this.#log.writableFromMs > sinceMs
        onStopped()
      },
    })
  }

  /** Follows a replica's advice: runs `count` correct voters with the old build at the same time. */
  #vouch(count: number, oldBuild: number, proceed: () => void): void {
    const replica = this.#correctVoters().find((index) => this.buildOf(index) !== oldBuild)
    const running = this.#correctVoters().filter((index) => this.buildOf(index) === oldBuild)
    if (replica === undefined || running.length >= count) return proceed()
    const [restart, build] = [{ replica, isLost: false, downMs: 0, pauseMs: 0 }, this.buildOf(replica)]
    this.#restart({ ...restart, build: oldBuild, how: "killed" }, () =>
      this.#vouch(count, oldBuild, () =>
        this.#restart({ ...restart, build, how: "drained", isHasty: true }, proceed),
      ),
    )
  }

  #pause(restart: PlannedRestart): void {
    this.#schedule.after(restart.pauseMs, "the next one is started again", () => {
      this.done++
      this.#next()
    })
  }
}

/** Returns a synthetic build descriptor whose digest is derived from `number`. */
export function createFakeBuildDescriptor(
  definitions: ReadonlyMap<string, ActorDefinition>,
  number: number,
): Build {
  const code = buildDigestOf(number)
  const classes = new Map(
    [...classVersionsOf(definitions)].map(([type, version]) => [type, { version, fields: [] }]),
  )
  return { digest: code, code, classes, parts: new Map([["code", `number ${number}`]]) }
}

function buildDigestOf(number: number): Digest {
  return digest(Buffer.from(`build ${number}`))
}

/** Returns the number of a simulated build. Before the log names one, that is the initial build. */
export function buildNumberOf(build: Digest | undefined): number {
  return BUILD_NUMBERS.find((number) => buildDigestOf(number) === build) ?? 0
}

/** Returns an operation with the result that the class itself has returned. See `withBuildNumberInResults`. */
export function withoutBuildNumber(operation: Operation): Operation {
  const { output } = operation
  const returned = typeof output === "object" && output !== null && "returned" in output && output.returned
  return Array.isArray(returned) ? { ...operation, output: { returned: returned[2] } } : operation
}

/**
 * Wraps the class definitions so that results reveal which build executed each call. Every method result
 * gains two values. The first is the build number `number`. The second is a hash of the numbers of the builds
 * that executed the actor's commands so far.
 *
 * If two replicas execute the same log entry with different builds, their results for that actor differ from
 * then on. This also exposes a mismatch that occurred while a replica was replaying the log.
 */
export function withBuildNumberInResults(
  definitions: ReadonlyMap<string, ActorDefinition>,
  number: number,
): ReadonlyMap<string, ActorDefinition> {
  return new Map(
    [...definitions].map(([type, definition]) => {
      const members = new Map(
        [...definition.members].map(([name, member]) => {
          const implementation = function (this: object, ...args: Array<unknown>): unknown {
            const past = Number(Reflect.get(this, "executedBy") ?? 0)
            const executedBy = (past * 31 + number + 1) % 1_000_003
            if (member.kind === "command") Reflect.set(this, "executedBy", executedBy)
            return [number, executedBy, member.implementation.apply(this, args)]
          }
          return [name, { ...member, implementation }]
        }),
      )
      return [type, { ...definition, members }]
    }),
  )
}

/** Returns the builds that a log activates, in order. */
export function buildActivationsIn(
  entries: ReadonlyArray<Entry>,
  of: { readonly votes: number; readonly roster: Roster; readonly earlyCheckpoints: ReadonlySet<number> },
): ReadonlyArray<BuildActivation> {
  const stated = new ActiveBuildTracker({ ...of, semantics: SEMANTICS_VERSION })
  const activations: Array<BuildActivation> = []
  let [timeNs, roster] = [0n, of.roster]
  for (const entry of entries) {
    timeNs = entry.timeNs > timeNs ? entry.timeNs : timeNs + 1n
    const envelope = STATE_MACHINE_ENTRIES.read(entry)
    const news = stated.read(entry.seq, timeNs, envelope)
    if (news !== undefined) activations.push(news)
    if (of.earlyCheckpoints.has(entry.seq)) stated.withdrawConfirmations()
    if (envelope?._tag !== "Reconfiguration") continue
    const context = { source: entry.source, current: roster, quorum: of.votes }
    if (rosterRejectionReason(envelope.roster, context) !== undefined) continue
    roster = envelope.roster
    stated.reconfigured(roster, entry.seq, timeNs)
  }
  return activations
}
