import { ByteReader, digest, encode, isExecuted, RecentMap, Unsupported } from "@lockstep/core"
import type { UncaughtError } from "./actors.ts"
import { readArguments } from "./argument-bytes.ts"
import type { ActorContext } from "./context.ts"
import type { ConvergingState } from "./converging-state.ts"
import type { ActorDefinition, Member } from "./actor-class.ts"
import { guard } from "./guard.ts"
import { Answers, argumentsOf, type KeyedCall } from "./idempotency.ts"
import { WrongBuild } from "./migration.ts"
import { type Observation, type Observer, isSampled } from "./observer.ts"
import { Outcomes } from "./outcomes.ts"
import { isThenable } from "./promise.ts"
import { callMethod } from "./remade.ts"
import { Asleep, type Awake, Frozen, rowOf } from "./row.ts"
import type { Lap, Stopwatch } from "./stopwatch.ts"

/** Commands to be run once, in their order, on actors whose states are given. */
export interface Execution {
  /** By which the outcome is told. */
  readonly token: number
  readonly client: string
  readonly session: number
  /** The number of the first command. */
  readonly number: number
  /** Those that the commands run on, each once. */
  readonly actors: ReadonlyArray<ExecutedActor>
  readonly commands: ReadonlyArray<ExecutedCommand>
  /** After so many bytes of outcomes, the commands that follow are postponed. */
  readonly room: number
  /** `"query"`: nothing that the commands leave behind is kept. */
  readonly kind: "command" | "query"
  /** Where others write at the same time: under which name the replica records what these commands do. No other replica has it, and no other life of its disk. */
  readonly writer?: string | undefined
}

export interface ExecutedActor {
  readonly type: string
  readonly key: string
  /** Names it: no two actors have the same one. */
  readonly id: string
  /** Its version and canonical state; undefined for one that is new. */
  readonly row: Uint8Array | undefined
  /** With a `ConvergingState`: the row as that would decode it, where the replica has that at hand. The execution may change it. */
  readonly decoded?: object
}

export interface ExecutedCommand {
  /** Index into `actors`. */
  readonly actor: number
  readonly member: string
  /** Canonical bytes of the array of arguments. They may be malformed. */
  readonly args: Buffer
  /** What it hangs below, if its caller traces it: see `TracedCommand`. */
  readonly trace: string | undefined
}

/** What an execution came to. */
export interface Executed {
  readonly token: number
  /** The bytes of all outcomes, in the order of the commands. */
  readonly outcomes: Buffer
  /** By actor, in the order of `actors`: its new row, or with a `ConvergingState` the operations on it; undefined where it has not changed. */
  readonly rows: ReadonlyArray<Uint8Array | undefined>
}

export interface ExecutorOptions {
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  /** Milliseconds since 1970. */
  readonly clock: () => number
  /** From 0 (inclusive) to 1 (exclusive). */
  readonly random: () => number
  readonly uuid: () => string
  readonly onUncaught: (uncaught: UncaughtError) => void
  readonly observer?: Observer
  readonly stopwatch?: Stopwatch
  /** Where actors are not kept as their fields are. */
  readonly state?: ConvergingState
}

/** What wrote more than this is not kept to be used again. */
const SPARE_BYTES_MAX = 1024 * 1024

/** Bytes of actors that are kept as they are after an execution, about, so that the next one need not read their rows. */
const KEPT_BYTES_MAX = 64 * 1024 * 1024
/** Its object, its place in a map, and what its row's bytes share their memory with. */
const KEPT_OVERHEAD_BYTES = 4096

/**
 * Runs commands once, in this process: they may be asynchronous, and use the outside world. It remembers nothing that matters: what an actor
 * is stands in the row that it is given. Never throws for anything that a command does.
 */
export class Executor {
  readonly #options: ExecutorOptions
  /** Actors as their last execution left them, by their ids. */
  readonly #kept = new RecentMap<string, Kept>(
    KEPT_BYTES_MAX,
    ({ row }) => KEPT_OVERHEAD_BYTES + (row?.length ?? 0),
  )
  /** Of an execution that has ended: the next one writes in the same place. */
  #spare: Outcomes | undefined

  constructor(options: ExecutorOptions) {
    this.#options = options
  }

  /** Calls `done` once: at once where no command returns a promise. Two executions of one actor must not overlap. */
  run(execution: Execution, done: (executed: Executed) => void): void {
    const casts = execution.actors.map((actor) => this.#cast(actor, execution.writer))
    const outcomes = this.#spare ?? new Outcomes()
    this.#spare = undefined
    this.#goOn({ execution, casts, outcomes, next: 0 }, done)
  }

  #goOn(job: Job, done: (executed: Executed) => void): void {
    const { commands, room } = job.execution
    while (job.next < commands.length && job.outcomes.length < room) {
      const index = job.next++
      const waiting = this.#perform(job, index)
      if (waiting === undefined) continue
      void waiting.then(() => this.#goOn(job, done))
      return
    }
    done(this.#finish(job))
  }

  /** The actor, awake, or why there is none. */
  #cast(target: ExecutedActor, writer: string | undefined): Cast {
    const { definitions, state } = this.#options
    const definition = definitions.get(target.type)
    if (definition === undefined || state !== undefined) {
      const actor = definition && state && awake(state, definition, target.decoded ?? target.row, writer)
      return { definition, actor, answers: undefined, row: undefined, kept: undefined }
    }
    const { id, row } = target
    const kept = this.#kept.get(id)
    const left = kept?.row
    // what becomes of it now is not known before its end
    if (kept !== undefined) kept.row = undefined
    if (kept !== undefined && row !== undefined && left !== undefined && isSame(left, row))
      return { definition, actor: kept.instance, answers: kept.answers, row, kept }
    try {
      if (row !== undefined) return { definition, ...wake(definition, row), row, kept }
      const actor = guard.silently(() => new definition.actorClass())
      return { definition, actor, answers: undefined, row, kept }
    } catch (error) {
      const reason =
        error instanceof WrongBuild ? error.message : `a new actor cannot be constructed: ${String(error)}`
      return { definition, actor: new Frozen(reason, { error }), answers: undefined, row, kept }
    }
  }

  /** Runs one command, and writes its outcome. A promise, where that is not there yet. */
  #perform({ execution, casts, outcomes }: Job, index: number): Promise<void> | undefined {
    const command = execution.commands[index]
    const cast = command && casts[command.actor]
    const target = command && execution.actors[command.actor]
    if (command === undefined || cast === undefined || target === undefined) return undefined
    const member = cast.definition?.members.get(command.member)
    if (cast.definition === undefined || member === undefined) {
      const reason = cast.definition === undefined ? "UnknownActor" : "UnknownMethod"
      outcomes.refused(reason, `this group hosts no ${target.type}/${command.member}`)
      return undefined
    }
    const { actor } = cast
    if (actor instanceof Frozen) {
      outcomes.refused("StateUnsupported", actor.reason)
      return undefined
    }
    const sent = readArguments(member, new ByteReader(command.args))
    if (typeof sent === "string") {
      outcomes.refused("InvalidArgument", sent)
      return undefined
    }
    const keyed = Array.isArray(sent) ? undefined : sent
    if (keyed !== undefined && this.#options.state !== undefined) {
      outcomes.refused("InvalidArgument", NO_KEYS)
      return undefined
    }
    if (keyed !== undefined && outcomes.repeated(cast.answers, keyed, this.#options.clock())) {
      if (cast.answered?.has(keyed.key) !== true) outcomes.keep(index) // it was executed before
      return undefined
    }
    const args = argumentsOf(sent)
    const context = new OnceContext(this.#options, { execution, target, index, keyed })
    if (member.args !== undefined || args.length < member.parameters) args.push(context)
    const observation = this.#observe(command, target, execution.kind)
    const lap = this.#options.stopwatch?.start()
    const running: Running = { type: target.type, member, cast, keyed, context, outcomes, observation, lap }
    const run = (): Promise<void> | undefined => {
      let value: unknown
      let isLater: boolean
      try {
        value = callMethod(member, actor as object, args) // one that is not there was refused
        isLater = isThenable(value)
      } catch (error) {
        this.#fail(running, error)
        return undefined
      }
      if (!isLater) {
        this.#succeed(running, value)
        return undefined
      }
      cast.wasLater = true
      return Promise.resolve(value).then(
        (later) => this.#succeed(running, later),
        (error: unknown) => this.#fail(running, error),
      )
    }
    if (observation !== undefined) return observation.run(run)
    return this.#options.observer === undefined ? run() : this.#options.observer.unseen(run)
  }

  #succeed(running: Running, value: unknown): void {
    running.context.end()
    try {
      running.outcomes.returned(value)
    } catch (error) {
      return this.#fail(running, error) // a getter of the result
    }
    this.#settle(running)
  }

  #fail(running: Running, error: unknown): void {
    const { context, outcomes, type, member } = running
    context.end()
    if (outcomes.threw(error) === "uncaught")
      this.#options.onUncaught({ target: `${type}/${member.name}`, seq: 0, error })
    this.#settle(running)
  }

  /** The outcome of the last command is there. */
  #settle({ type, member, cast, keyed, outcomes, observation, lap }: Running): void {
    if (keyed !== undefined && isExecuted(outcomes.last)) {
      ;(cast.answers ??= new Answers()).add(keyed, outcomes.last, this.#options.clock())
      ;(cast.answered ??= new Set()).add(keyed.key)
    }
    lap?.(type, member, outcomes.last)
    observation?.end(outcomes.last)
  }

  #observe(
    { trace, member }: ExecutedCommand,
    { type, key }: ExecutedActor,
    kind: Execution["kind"],
  ): Observation | undefined {
    const { observer } = this.#options
    if (observer === undefined || trace === undefined || !isSampled(trace)) return undefined
    return observer.begin({ trace, type, member, key, seq: 0, orderedMs: undefined, kind })
  }

  #finish({ execution, casts, outcomes, next }: Job): Executed {
    const rows = casts.map((cast, i) => this.#keep(execution, cast, i, outcomes))
    for (let left = execution.commands.length - next; left > 0; left--) outcomes.refused("Postponed", "")
    const bytes = outcomes.take()
    if (bytes.length <= SPARE_BYTES_MAX) this.#spare = outcomes
    return { token: execution.token, outcomes: bytes, rows }
  }

  /** The actor's new row, if it has one. What a query leaves behind, and what is no data, is forgotten. */
  #keep(
    execution: Execution,
    { definition, actor, answers, row, kept, wasLater }: Cast,
    index: number,
    outcomes: Outcomes,
  ): Uint8Array | undefined {
    const target = execution.actors[index]
    if (definition === undefined || actor === undefined || actor instanceof Frozen || target === undefined)
      return undefined
    const { state } = this.#options
    const next = state === undefined ? rowOf(definition.version, { actor, answers }) : state.changesOf(actor)
    const refuse = (reason: "StateUnsupported" | "QueryChangedState", detail: string): undefined => {
      for (const [i, command] of execution.commands.entries())
        if (command.actor === index) outcomes.undo(i, reason, detail)
      return undefined
    }
    if (next instanceof Unsupported)
      return refuse("StateUnsupported", `the commands on this actor were undone: ${next.message}`)
    if (next === undefined) return undefined
    const isChanged = state !== undefined || row === undefined || !isSame(row, next)
    const wasThere = state !== undefined || (row !== undefined && isOfVersion(row, next))
    if (execution.kind === "query" && isChanged && wasThere)
      return refuse("QueryChangedState", "a query changed the actor, which was undone: make it a command")
    if (state === undefined && wasLater !== true) {
      const left = kept ?? { row: undefined, instance: actor, answers }
      left.row = isChanged ? next : row
      left.instance = actor
      left.answers = answers
      this.#kept.set(target.id, left)
    }
    return isChanged && execution.kind === "command" ? next : undefined
  }
}

const NO_KEYS =
  "replicas of this mode may execute at the same time, so an idempotency key cannot be used: leave it out"

/** An actor in memory. */
interface Kept {
  /** Its row in this state; undefined while an execution is at it, or where that left nothing to go on with. */
  row: Uint8Array | undefined
  instance: object
  answers: Answers | undefined
}

/** An execution that has begun. */
interface Job {
  readonly execution: Execution
  readonly casts: ReadonlyArray<Cast>
  readonly outcomes: Outcomes
  next: number
}

/** A command that has begun. */
interface Running {
  readonly type: string
  readonly member: Member
  readonly cast: Cast
  /** Where its caller may ask for it again. */
  readonly keyed: KeyedCall | undefined
  readonly context: OnceContext
  readonly outcomes: Outcomes
  readonly observation: Observation | undefined
  readonly lap: Lap | undefined
}

interface Cast {
  readonly definition: ActorDefinition | undefined
  readonly actor: object | undefined
  answers: Answers | undefined
  /** Idempotency keys that were used in this execution. */
  answered?: Set<string>
  readonly row: Uint8Array | undefined
  /** A command on it was asynchronous: something of that may go on, and must find an actor that is no longer there, so it is not kept. */
  wasLater?: boolean
  /** As it was kept, if it was. */
  readonly kept: Kept | undefined
}

/** Where a command stands that runs once. */
interface Place {
  readonly execution: Execution
  readonly target: ExecutedActor
  readonly index: number
  readonly keyed: KeyedCall | undefined
}

/** What a command that runs once may know. */
class OnceContext implements ActorContext {
  readonly #options: ExecutorOptions
  readonly #of: Place
  #isOver = false

  constructor(options: ExecutorOptions, of: Place) {
    this.#options = options
    this.#of = of
  }

  end(): void {
    this.#isOver = true
  }

  get now(): number {
    return this.#live().clock()
  }

  /** There is no position in a log. */
  get seq(): number {
    this.#live()
    return 0
  }

  get key(): string {
    this.#live()
    return this.#of.target.key
  }

  get caller(): string {
    this.#live()
    return this.#of.execution.client
  }

  get id(): string {
    this.#live()
    const { execution, target, index, keyed } = this.#of
    // whoever asks again is another client, and the primary may have died after it had used the outside world
    if (keyed !== undefined) return digest(encode([target.type, target.key, keyed.key]))
    return `${execution.client}/${execution.session}/${execution.number + index}`
  }

  random(): number {
    return this.#live().random()
  }

  uuid(): string {
    return this.#live().uuid()
  }

  #live(): ExecutorOptions {
    if (!this.#isOver) return this.#options
    throw new Error(
      "an actor's context was used after its command had ended: read what you need during the command",
    )
  }
}

/** The actor, or why there is none. */
function awake(
  state: ConvergingState,
  definition: ActorDefinition,
  row: Uint8Array | object | undefined,
  writer: string | undefined,
): object {
  try {
    return guard.silently(() => state.wake(definition, row, writer))
  } catch (error) {
    return new Frozen(error instanceof WrongBuild ? error.message : `it cannot be woken: ${String(error)}`, {
      error,
    })
  }
}

/** The actor of a row. Throws {@link WrongBuild}. */
export function wake(definition: ActorDefinition, row: Uint8Array): Awake {
  return new Asleep(row).wake(definition, { runs: 1 })
}

function isSame(a: Uint8Array, b: Uint8Array): boolean {
  return a === b || Buffer.compare(a, b) === 0
}

/** Rows begin with the version of the class: one that was migrated differs without having been changed. */
function isOfVersion(row: Uint8Array, next: Uint8Array): boolean {
  return row[0] === next[0]
}
