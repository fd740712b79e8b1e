import {
  type ActorClass,
  type ActorClient,
  type ActorDefinition,
  createClientMethods,
  type ActorCallTarget,
  defineActor,
  usesMessaging,
  usesWorkflows,
} from "@lockstep/actor"
import { bytesOf, decode, type ByteSlice } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import { classModel, partitionModel } from "./checkers/class-model.ts"
import type { Operation } from "./checkers/history.ts"
import { generateScenario, SIMULATED_MODES } from "./modes/index.ts"
import { Random } from "./scheduler/random.ts"
import { type SimulationResult, runScenario } from "./runner/run.ts"
import type { ScenarioConstraints } from "./scenario/scenario.ts"
import { shrinkScenario } from "./runner/shrink.ts"
import { Totals } from "./runner/totals.ts"
import { ReplacedEffects, type SimulatedEffect } from "./workloads/replaced-effects.ts"
import {
  definitionsOf,
  linearizabilityCheckerFor,
  serializabilityCheckerFor,
  type HistoryChecker,
  type Workload,
  type WorkloadCall,
} from "./workloads/workload.ts"
import { unlessAmbient } from "./checkers/as-command.ts"

/**
 * A function that {@link simulate} uses to generate one call. The function must call exactly one method of
 * `actor`, and can use `random` to generate the arguments. To attach an idempotency key to the call, call the
 * method on `withKey(idempotencyKey)` instead of on `actor`.
 */
type SimulatedCommand<Instance> = (
  actor: ActorClient<Instance>,
  random: Random,
  withKey: (idempotencyKey: string) => ActorClient<Instance>,
) => Promise<unknown>

/** Options of {@link simulate}. */
export interface SimulateOptions<
  Instance extends object,
  Others extends ReadonlyArray<object> = ReadonlyArray<object>,
> {
  /**
   * Functions that each make exactly one call, such as
   * `(branch, random) => branch.deposit(random.pick(owners), 5n)`. Simulated callers pick from them at
   * random.
   *
   * The call is only recorded for the simulator, so its promise never settles. Use the third parameter for a
   * call with an idempotency key: `(branch, _, withKey) => withKey("order-17").deposit("ada", 5n)`.
   */
  readonly commands: ReadonlyArray<SimulatedCommand<Instance>>
  /** Keys of the actors to call. Fewer keys cause more contention. Default: `["a", "b", "c"]`. */
  readonly keys?: ReadonlyArray<string>
  /** Named predicates that must hold for every actor after every command, including messages, timers and transactions. */
  readonly invariants?: Readonly<Record<string, (actor: Instance) => boolean>>
  /**
   * The other classes that receive messages, or the calls of transactions or workflows, each alone or as
   * `{ actorClass, invariants }`. They run in the same partition and mode as the simulated class,
   * whichever group and mode they declare.
   */
  readonly classes?: {
    readonly [Index in keyof Others]:
      | ActorClass<Others[Index]>
      | {
          readonly actorClass: ActorClass<Others[Index]>
          readonly invariants: Readonly<Record<string, (actor: Others[Index]) => boolean>>
        }
  }
  /**
   * The error codes with which a message or a compensation may become a dead letter. The result counts these in `excused`. Any
   * other dead letter fails the simulation. Default: none.
   */
  readonly allowedDeadLetters?: ReadonlyArray<string>
  /**
   * Synchronous replacements for the outside effects of workflows, by the name that `context.run()` gives them.
   * The effects themselves never run, and one without a replacement makes `simulate` throw a TypeError.
   */
  readonly effects?: Readonly<Record<string, SimulatedEffect>>
  /**
   * How far the clock that commands read (`context.now`) advances during each simulated run, in milliseconds.
   * By default, each run picks a few seconds, an hour or a month, so that the runs also test logic that
   * depends on expiry times. With `messaging: true`, some runs span a year, or 20 times a class's
   * `expiresAfter`, up to five years.
   */
  readonly spanMs?: number
  /** Number of simulated runs. Each run uses a different seed. Default: 100. */
  readonly seeds?: number
  /**
   * Seed of the first simulated run. To reproduce a failure, pass the `seed` of the {@link SimulationFailed}
   * error. Default: 0.
   */
  readonly firstSeed?: number
}

/**
 * Thrown by {@link simulate} if the class or the framework violates a rule. The message shows the rule and
 * the smallest failing scenario found.
 *
 * Effect: The remaining seeds were not run.
 *
 * Remedy: Reproduce the failure with `{ firstSeed: error.seed, seeds: 1 }`, and fix the class or the
 * invariant.
 */
export class SimulationFailed extends Error {
  override readonly name = "SimulationFailed"
  /** The seed of the simulated run that failed. */
  readonly seed: number
  /**
   * The result of running the smallest failing scenario that the simulator found. Its `failures` property
   * lists the violated rules.
   */
  readonly run: SimulationResult

  constructor(actorClass: string, seed: number, run: SimulationResult) {
    const [first] = run.failures
    const { events, clients, callersPerClient } = run.scenario
    const faults = events.map(
      ({ kind, target, atMs }) => `${kind} on target ${target} at ${Math.round(atMs)} ms`,
    )
    super(
      `Simulation of ${actorClass} failed with seed ${seed}. The rule "${first?.rule ?? "unknown"}" does not hold: ${first?.detail ?? ""}\n` +
        run
          .story()
          .map((line) => `    ${line}\n`)
          .join("") +
        `  smallest scenario that still fails: clients: ${clients}, callers per client: ${callersPerClient}; ${faults.join("; ") || "no faults"}\n` +
        `  to reproduce: simulate(${actorClass}, { …, firstSeed: ${seed}, seeds: 1 })`,
    )
    this.seed = seed
    this.run = run
  }
}

/**
 * Tests a replicated class by deterministic simulation. For each seed, the simulator runs a replica group in
 * the class's replication mode. During the run, replicas crash and pause, the network drops and duplicates
 * messages, the log has outages, and clients retry and crash.
 *
 * In the state-machine and primary-backup modes, every result must match a sequential replay of the commands,
 * and every invariant must hold. The calls must also be linearizable. The linearizability check is skipped if
 * a called method takes the `context` parameter, or with `messaging: true`. In the state-machine mode, some replicas also send false
 * results, and every command runs twice to check that it is deterministic.
 *
 * Messages, timers and expiry run as in production, and the invariants must also hold after each handler. A
 * dead letter fails the simulation unless `allowedDeadLetters` lists its code.
 *
 * With transactions, the calls must be strictly serializable: one order must explain the results of all actors. That
 * check is skipped if a method reads the time, randomness or its caller, and with messaging. The invariants must hold for each callee when
 * the transaction ends. A refused call, such as one to an actor that is running, fails the simulation.
 *
 * Workflows run with the replacements in `effects`, and the clock jumps over their waits. A failed compensation, a
 * run that cannot be replayed and an error that is no ActorError fail the simulation.
 *
 * In the CRDT modes (multi-master and leaderless), results are not checked. Replicas must converge, callers
 * must be served, and the invariants must hold after each command.
 *
 * A simulated run has no external I/O. Even in modes that allow asynchronous methods, the class's methods
 * must be synchronous and depend only on their arguments, the actor and the context.
 *
 * This function is synchronous, takes some tens of milliseconds per seed (more with many workflow runs), and returns statistics. At the
 * first run that violates a rule, it throws {@link SimulationFailed} with the smallest failing scenario that
 * it can find.
 *
 * @example
 * ```ts
 * import { simulate } from "lockstep/testing"
 *
 * declare class Counter {
 *   value: number
 *   add(amount: number): number
 * }
 *
 * simulate(Counter, {
 *   commands: [(counter, random) => counter.add(random.integer(1, 9))],
 *   invariants: { "never negative": (counter) => counter.value >= 0 },
 * })
 * ```
 */
export function simulate<Instance extends object, const Others extends ReadonlyArray<object> = []>(
  actorClass: ActorClass<Instance>,
  options: SimulateOptions<Instance, Others>,
): Totals {
  const { seeds = 100, firstSeed = 0 } = options
  const effects = new ReplacedEffects(options.effects ?? {})
  const workload = { ...workloadOf(actorClass, options), effects }
  const hasWorkflows = usesWorkflows(definitionsOf(workload))
  const limits = { ...modeConstraintsOf(workload), workload: workload.name, purpose: "survive" } as const
  const totals = new Totals()
  for (let seed = firstSeed; seed < firstSeed + seeds; seed++) {
    const scenario = generateScenario(seed, {
      ...limits,
      oneBuild: true,
      ...(hasWorkflows && { operations: WORKFLOW_CALLS }),
    })
    const spanMs =
      options.spanMs ?? new Random(`span ${seed}`).pick([scenario.durationMs, ...spansMsOf(workload)])
    const clock = hasWorkflows ? { spanMs } : { timeRate: spanMs / scenario.durationMs }
    const run = runScenario({ ...scenario, ...clock }, workload)
    if (effects.mistake !== undefined) throw effects.mistake
    if (run.failures.length > 0)
      throw new SimulationFailed(actorClass.name, seed, shrinkScenario(run, { workload, runsMax: 100 }))
    totals.add(run)
  }
  return totals
}

/** The calls of one simulated run. A workflow has several steps, so fewer calls than usual suffice. */
const WORKFLOW_CALLS = 40

const HOUR_MS = 3_600_000
const YEAR_MS = 365 * 24 * HOUR_MS

/** Returns the default values of the `spanMs` option. Each run picks one of them, or its own duration. */
function spansMsOf(workload: Workload): ReadonlyArray<number> {
  const definitions = definitionsOf(workload)
  // an actor expires only if no call reaches it for a twentieth of the run
  const forExpiry = [...definitions.values()].flatMap(({ expiresAfterMs }) =>
    expiresAfterMs === undefined ? [] : Math.min(20 * expiresAfterMs, 5 * YEAR_MS),
  )
  return [HOUR_MS, 30 * 24 * HOUR_MS, ...(usesMessaging(definitions) ? [YEAR_MS] : []), ...forExpiry]
}

/**
 * Returns the class's mode and mode options as scenario constraints. Throws TypeError if the class cannot be
 * simulated.
 */
function modeConstraintsOf(workload: Workload): Pick<ScenarioConstraints, "mode" | "rules"> {
  const { mode } = defineActor(workload.actorClass)
  if (!SIMULATED_MODES.some(({ kind }) => kind === mode.kind))
    throw new TypeError(
      `Cannot simulate ${workload.actorClass.name}: the simulator does not support its mode "${mode.kind}"`,
    )
  const definitions = definitionsOf(workload)
  const feature = usesWorkflows(definitions) ? "workflows" : usesTransactions(definitions) && "transactions"
  if (mode.traits.executes !== "all" && feature !== false)
    throw new TypeError(
      `Cannot simulate ${workload.actorClass.name} with these classes: all run in its mode "${mode.kind}", which has no ${feature}. Simulate the class with the ${feature}, and list ${workload.actorClass.name} in \`classes\`.`,
    )
  for (const { actorClass, members } of definitions.values())
    for (const [name, { implementation }] of members)
      if (implementation.constructor.name === "AsyncFunction")
        throw new TypeError(
          `${actorClass.name}.${name} is asynchronous, but simulate() supports only synchronous methods. Move the I/O out of the method, pass the I/O results as arguments, and test the I/O separately.`,
        )
      else if (/(context|ctx)\.inject\(/i.test(implementation.toString()))
        throw new TypeError(
          `${actorClass.name}.${name} calls context.inject(), but a simulation has no I/O. Test this class with develop() or createTestContext().`,
        )
  const { rules } = mode as ReplicationMode // true of all simulated modes
  return { mode: mode.kind, rules }
}

function workloadOf<Instance extends object, Others extends ReadonlyArray<object>>(
  actorClass: ActorClass<Instance>,
  options: SimulateOptions<Instance, Others>,
): Workload {
  const { commands, keys = ["a", "b", "c"], invariants = {}, allowedDeadLetters = [] } = options
  const definition = defineActor(actorClass)
  const listed = (options.classes ?? []) as ReadonlyArray<ActorClass | CheckedClass> // without the types of the instances
  const others = listed.map((one) => (typeof one === "function" ? { actorClass: one, invariants: {} } : one))
  if (commands.length === 0 || keys.length === 0)
    throw new TypeError(
      "simulate() needs at least one command and one key. Check the commands and keys options.",
    )
  if (others.length > 0 && !definition.messaging && !definition.hasTransactions)
    throw new TypeError(
      `The classes option lists receivers of messages, but ${actorClass.name} cannot send any. Add \`messaging: true\` to its @Replicated, or remove the option.`,
    )
  // fail early on an invalid command
  for (const command of commands) recordCall(definition, "a", command, new Random(0))
  const classes = { actorClass, otherClasses: others.map((other) => other.actorClass) }
  const definitions = definitionsOf(classes)
  return {
    name: definition.type,
    ...classes,
    determinism: "checked",
    next: (random) => recordCall(definition, random.pick(keys), random.pick(commands), random),
    // messages change actors between the calls
    checkHistory: usesMessaging(definitions) ? undefined : historyChecker(definition, definitions),
    unmodelled: new Set(),
    invariants: invariantsOf({ actorClass, invariants }, others),
    ...(usesMessaging(definitions) && { allowedDeadLetters: new Set(allowedDeadLetters) }),
  }
}

function usesTransactions(definitions: ReadonlyMap<string, ActorDefinition>): boolean {
  return [...definitions.values()].some(({ hasTransactions }) => hasTransactions)
}

/** A class, with the invariants of its instances. */
interface CheckedClass {
  readonly actorClass: ActorClass
  readonly invariants: Readonly<Record<string, (actor: never) => boolean>> | undefined
}

/** Returns the invariants of all classes. Each holds for the actors of the other classes. */
function invariantsOf(own: CheckedClass, others: ReadonlyArray<CheckedClass>): Workload["invariants"] {
  return new Map(
    [own, ...others].flatMap((checked) =>
      Object.entries(checked.invariants ?? {}).map(([name, holds]) => [
        checked === own ? name : `${checked.actorClass.name}: ${name}`,
        (actor: object) =>
          (others.length > 0 && Object.getPrototypeOf(actor) !== checked.actorClass.prototype) ||
          holdsWithoutThrowing(() => holds(actor as never)), // an instance of the invariant's class
      ]),
    ),
  )
}

/** Evaluates an invariant. An exception, such as a failed assertion, counts as a violation. */
function holdsWithoutThrowing(holds: () => boolean): boolean {
  try {
    return holds()
  } catch {
    return false
  }
}

/**
 * Maximum number of search steps that the linearizability checker takes per actor key. This many steps take
 * about one second. The budget is small for two reasons. First, a model that is derived from a user's class
 * has no hints to prune the search. Second, another checker already verifies the results against the order of
 * the log.
 */
const STEPS_MAX = 10_000

/**
 * Returns a linearizability checker for the class. The checker skips a history if any called method takes the
 * `context` parameter, or uses `Date` or `Math.random`, because the history does not record the time and random
 * numbers that such a method read. Those histories are still checked against the order of the log.
 */
function historyChecker(
  definition: ActorDefinition,
  all: ReadonlyMap<string, ActorDefinition>,
): HistoryChecker {
  const checkerOf = (reportRead: () => void): HistoryChecker =>
    definition.hasTransactions
      ? serializabilityCheckerFor(partitionModel(definition, all, reportRead))
      : linearizabilityCheckerFor(classModel(definition))
  const usesContext = ({ input }: Operation): boolean => {
    const [member, ...args] = input as readonly [string, ...ReadonlyArray<unknown>] // the simulator's input format
    const called = definition.members.get(member)
    // The model itself notices what a transaction reads from its context.
    return called !== undefined && !called.transaction && (called.args ?? args).length < called.parameters
  }
  return (operations) =>
    operations.some(usesContext)
      ? undefined
      : unlessAmbient((reportRead) => checkerOf(reportRead)(operations, { stepsMax: STEPS_MAX }))
}

/**
 * Runs `command` against a stub actor and returns the call it made. Arguments are validated by the method's
 * schemas, as in production.
 */
function recordCall<Instance extends object>(
  definition: ActorDefinition,
  key: string,
  command: SimulatedCommand<Instance>,
  random: Random,
): WorkloadCall {
  const calls: Array<readonly [ActorCallTarget, ByteSlice, string | undefined]> = []
  const never = new Promise<never>(() => undefined)
  const clientOf = (idempotencyKey?: string): ActorClient<Instance> => {
    const methods = createClientMethods(definition, key, (callee, args) => {
      calls.push([callee, args, callee.member.kind === "query" ? undefined : idempotencyKey])
      return never
    })
    return methods as unknown as ActorClient<Instance> // has the methods of this class
  }
  command(clientOf(), random, clientOf).catch(() => undefined)
  const [call, ...others] = calls
  if (call === undefined || others.length > 0)
    throw new TypeError(
      `Each function in simulate()'s commands option must synchronously make exactly one call with valid arguments, but ${String(command)} made ${calls.length} calls`,
    )
  const [{ member }, encoded, idempotencyKey] = call
  const args = decode(bytesOf(encoded)) as ReadonlyArray<unknown> // an encoded argument list
  return { member: member.name, key, args, ...(idempotencyKey !== undefined && { idempotencyKey }) }
}
