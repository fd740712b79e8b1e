import {
  type ActorClass,
  type ActorClient,
  type ActorDefinition,
  actorMethods,
  type Callee,
  define,
} from "@lockstep/actor"
import { bytesOf, decode, type Slice } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import { classModel } from "./checkers/class-model.ts"
import type { Operation } from "./checkers/history.ts"
import { drawScenario, SIMULATED_MODES } from "./modes/index.ts"
import { Random } from "./simulator/random.ts"
import { type Run, runScenario } from "./simulator/run.ts"
import type { ScenarioLimits } from "./simulator/scenario.ts"
import { shrink } from "./simulator/shrink.ts"
import { Totals } from "./simulator/totals.ts"
import { checkerFor, type HistoryChecker, type Workload, type WorkloadCall } from "./workloads/workload.ts"

/** Makes one call. */
export type SimulatedCommand<Instance> = (
  actor: ActorClient<Instance>,
  random: Random,
  withKey: (idempotencyKey: string) => ActorClient<Instance>,
) => Promise<unknown>

/** How to torture a class. */
export interface SimulateOptions<Instance extends object> {
  /**
   * Ways to make one call, such as `(branch, random) => branch.deposit(random.pick(owners), 5n)`. Each world draws from them, again
   * and again. What they do is recorded, not executed: the promise that a call gives is never settled. The third parameter gives the same actor for a call with an
   * idempotency key: `(branch, _, withKey) => withKey("order-17").deposit("ada", 5n)`.
   */
  readonly commands: ReadonlyArray<SimulatedCommand<Instance>>
  /** Keys of the actors. Few of them make contention. Default: three. */
  readonly keys?: ReadonlyArray<string>
  /** What must hold of every actor after every command, by name. */
  readonly invariants?: Readonly<Record<string, (actor: Instance) => boolean>>
  /**
   * How much time passes in each world for its commands (`context.now`), milliseconds. Default: it differs from world to world: some seconds in one, an hour in
   * another, a month in a third. So what expires does so.
   */
  readonly spanMs?: number
  /** How many worlds. Default: 100. */
  readonly seeds?: number
  /** The first of them: a failure names the seed to begin with. Default: 0. */
  readonly firstSeed?: number
}

/** A world in which the class, or the framework, broke a rule: what happened, in the smallest scenario that shows it. */
export class SimulationFailed extends Error {
  override readonly name = "SimulationFailed"
  readonly seed: number
  readonly run: Run

  constructor(actorClass: string, seed: number, run: Run) {
    const [first] = run.failures
    const { events, clients, callersPerClient } = run.scenario
    const faults = events.map(({ kind, target, atMs }) => `${kind} of ${target} at ${Math.round(atMs)} ms`)
    super(
      `${actorClass} in world ${seed}: ${first?.rule ?? "a rule"} does not hold: ${first?.detail ?? ""}\n` +
        run
          .story()
          .map((line) => `    ${line}\n`)
          .join("") +
        `  smallest scenario: ${clients} clients with ${callersPerClient} callers each, ${faults.join("; ") || "no faults"}\n` +
        `  again: simulate(${actorClass}, { …, firstSeed: ${seed}, seeds: 1 })`,
    )
    this.seed = seed
    this.run = run
  }
}

/**
 * Runs a class of yours as a replica group of its mode in simulated worlds, one for each seed: replicas crash and stand still, the
 * network loses and doubles, the log comes and goes, clients retry and die. Every answer must be the log's, or the primary's history's; every
 * history must be linearizable (where no command that is called takes its context); every invariant must hold. In a state machine replicas also
 * lie, and every command runs twice and must come to the same.
 *
 * Where state merges, no answers are judged: replicas must converge, callers be served, and invariants hold after each command.
 *
 * A class that is executed once may be asynchronous and use the outside world: there is none in a simulated world. So only such a class is
 * taken whose methods are synchronous, and look at nothing but their arguments, the actor and the context.
 *
 * Yields what was done. Throws {@link SimulationFailed}, shrunk, for the first world that breaks a rule. Synchronous: some ten
 * milliseconds for each world.
 */
export function simulate<Instance extends object>(
  actorClass: ActorClass<Instance>,
  options: SimulateOptions<Instance>,
): Totals {
  const { seeds = 100, firstSeed = 0 } = options
  const workload = workloadOf(actorClass, options)
  const limits = { ...limitsOf(actorClass), workload: workload.name, purpose: "survive" } as const
  const totals = new Totals()
  for (let seed = firstSeed; seed < firstSeed + seeds; seed++) {
    const scenario = drawScenario(seed, { ...limits, oneBuild: true })
    const spanMs = options.spanMs ?? new Random(`span ${seed}`).pick([scenario.durationMs, ...SPANS_MS])
    const run = runScenario({ ...scenario, timeRate: spanMs / scenario.durationMs }, workload)
    if (run.failures.length > 0)
      throw new SimulationFailed(actorClass.name, seed, shrink(run, { workload, runsMax: 100 }))
    totals.add(run)
  }
  return totals
}

/** An hour, and a month. */
const SPANS_MS = [3_600_000, 30 * 24 * 3_600_000]

/** Its mode, with its rules. */
function limitsOf(actorClass: ActorClass): Pick<ScenarioLimits, "mode" | "rules"> {
  const { mode, members } = define(actorClass)
  if (!SIMULATED_MODES.some(({ kind }) => kind === mode.kind))
    throw new TypeError(`the mode ${mode.kind} of ${actorClass.name} is not simulated`)
  for (const [name, { implementation }] of members)
    if (implementation.constructor.name === "AsyncFunction")
      throw new TypeError(
        `${actorClass.name}.${name} is asynchronous, and a simulated world has nothing that it could wait for. Simulate a class that is given what the outside world says, and test the rest of it against the real one`,
      )
  const { rules } = mode as ReplicationMode // simulated modes are
  return { mode: mode.kind, rules }
}

function workloadOf<Instance extends object>(
  actorClass: ActorClass<Instance>,
  options: SimulateOptions<Instance>,
): Workload {
  const { commands, keys = ["a", "b", "c"], invariants = {} } = options
  const definition = define(actorClass)
  if (commands.length === 0 || keys.length === 0)
    throw new TypeError("simulate needs at least one command and one key")
  for (const command of commands) recorded(definition, "a", command, new Random(0)) // or throws, before any world
  return {
    name: definition.type,
    actorClass,
    determinism: "checked",
    next: (random) => recorded(definition, random.pick(keys), random.pick(commands), random),
    checkHistory: historyChecker(definition),
    unmodelled: new Set(),
    invariants: new Map(
      Object.entries(invariants).map(([name, holds]) => [
        name,
        (actor: object) => isKept(() => holds(actor as Instance)), // it is one
      ]),
    ),
  }
}

/** One that throws, such as an assertion, does not hold. */
function isKept(holds: () => boolean): boolean {
  try {
    return holds()
  } catch {
    return false
  }
}

/** Steps of the black-box checker per key, about a second: a class has no foresight, and the order of the log is judged in any case. */
const STEPS_MAX = 10_000

/** What a command sees of time and chance no caller knows: only the checker by log position judges a history that has such. */
function historyChecker(definition: ActorDefinition): HistoryChecker {
  const check = checkerFor(classModel(definition))
  const looksAtContext = ({ input }: Operation): boolean => {
    const [member, ...args] = input as readonly [string, ...ReadonlyArray<unknown>] // as a simulation writes it
    const called = definition.members.get(member)
    return called !== undefined && (called.args ?? args).length < called.parameters
  }
  return (operations) =>
    operations.some(looksAtContext) ? undefined : check(operations, { stepsMax: STEPS_MAX })
}

/** The call that a command makes, checked by the schemas of its method as in production. */
function recorded<Instance extends object>(
  definition: ActorDefinition,
  key: string,
  command: SimulatedCommand<Instance>,
  random: Random,
): WorkloadCall {
  const calls: Array<readonly [Callee, Slice, string | undefined]> = []
  const never = new Promise<never>(() => undefined)
  const clientOf = (idempotencyKey?: string): ActorClient<Instance> => {
    const methods = actorMethods(definition, key, (callee, args) => {
      calls.push([callee, args, callee.member.kind === "query" ? undefined : idempotencyKey])
      return never
    })
    return methods as unknown as ActorClient<Instance> // the methods of this class
  }
  command(clientOf(), random, clientOf).catch(() => undefined)
  const [call, ...others] = calls
  if (call === undefined || others.length > 0)
    throw new TypeError(
      `each command of simulate makes one valid call at once, and ${String(command)} made ${calls.length}`,
    )
  const [{ member }, encoded, idempotencyKey] = call
  const args = decode(bytesOf(encoded)) as ReadonlyArray<unknown> // a list of arguments
  return { member: member.name, key, args, ...(idempotencyKey !== undefined && { idempotencyKey }) }
}
