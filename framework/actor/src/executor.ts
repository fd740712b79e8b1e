import { ByteReader, isRemembered, isReturned, RecentMap, type Refusal, Unsupported } from "@lockstep/core"
import { accessProblem, callerNameOf } from "./access.ts"
import { wakeWithAddedFields } from "./added-fields.ts"
import { readArguments, takesContext } from "./argument-bytes.ts"
import type { Executed, ExecutedActor, ExecutedCommand, Execution, ExecutorOptions } from "./execution.ts"
import type { ConvergingState } from "./converging-state.ts"
import type { ActorDefinition, Member } from "./actor-class.ts"
import { guard } from "./guard.ts"
import { Answers, argumentsOf, type KeyedCall, keyOwnerOf } from "./idempotency.ts"
import { WrongBuild } from "./migration.ts"
import { type Observation, isSampled } from "./observer.ts"
import { OnceContext } from "./once-context.ts"
import { Outcomes } from "./outcomes.ts"
import { isThenable } from "./promise.ts"
import { callMethod } from "./remade.ts"
import { Asleep, type Awake, Frozen, rowOf } from "./row.ts"
import { type Restore, Savepoints } from "./savepoints.ts"
import type { Lap } from "./stopwatch.ts"
import { enforceArguments } from "./validation/enforcement.ts"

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
    outcomes.client = execution.client
    const savepoints = new Savepoints(this.#options.state, execution.writer)
    this.#goOn({ execution, casts, outcomes, savepoints, next: 0 }, done)
  }

  #goOn(job: Job, done: (executed: Executed) => void): void {
    const { commands, room } = job.execution
    while (job.next < commands.length && job.outcomes.length < room && !job.savepoints.isFull) {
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
      if (row !== undefined) return { definition, ...wakeWithAddedFields(definition, row), kept }
      const actor = guard.silently(() => new definition.actorClass())
      return { definition, actor, answers: undefined, row, kept }
    } catch (error) {
      const reason =
        error instanceof WrongBuild ? error.message : `a new actor cannot be constructed: ${String(error)}`
      return { definition, actor: new Frozen(reason, { error }), answers: undefined, row, kept }
    }
  }

  /** Checks a command. Returns undefined if it is not to run: its outcome is written then. */
  #admit(job: Job, index: number, cast: Cast): Admitted | undefined {
    const { execution, outcomes } = job
    const { definition, actor } = cast
    const { callers, state, clock } = this.#options
    const command = execution.commands[index] as ExecutedCommand // the caller has read it
    const refuse = (reason: Refusal, detail: string): undefined => {
      outcomes.refused(reason, detail)
    }
    const member = definition?.members.get(command.member)
    if (definition === undefined || actor === undefined || member === undefined)
      return refuse(
        definition === undefined ? "UnknownActor" : "UnknownMethod",
        `this group hosts no ${execution.actors[command.actor]?.type}/${command.member}`,
      )
    const denied = accessProblem(member, execution.client, callers)
    if (denied !== undefined) return refuse("Forbidden", denied)
    if (actor instanceof Frozen) return refuse("StateUnsupported", actor.reason)
    const sent = readArguments(member, new ByteReader(command.args))
    if (typeof sent === "string") return refuse("InvalidArgument", sent)
    const keyed = Array.isArray(sent)
      ? undefined
      : { ...sent, owner: keyOwnerOf(definition, callerNameOf(execution.client, callers)) }
    if (keyed !== undefined && state !== undefined) return refuse("InvalidArgument", NO_KEYS)
    if (keyed !== undefined && outcomes.repeated(cast.answers, keyed, clock())) {
      if (cast.answered?.has(keyed.key) !== true) outcomes.keep(index) // it was executed before
      return undefined
    }
    const args = argumentsOf(sent)
    const invalid = enforceArguments(member, args)
    if (invalid !== undefined) return refuse("InvalidArgument", invalid)
    const restore =
      definition.onError === "rollback" && member.kind === "command"
        ? job.savepoints.take(definition, actor, cast.hasRun === true ? undefined : cast.row)
        : undefined
    if (restore instanceof Unsupported) return refuse("StateUnsupported", restore.message)
    return { actor, member, args, keyed, restore }
  }

  /** Runs one command, and writes its outcome. A promise, where that is not there yet. */
  #perform(job: Job, index: number): Promise<void> | undefined {
    const { execution, casts, outcomes } = job
    const command = execution.commands[index]
    const cast = command && casts[command.actor]
    const target = command && execution.actors[command.actor]
    if (command === undefined || cast === undefined || target === undefined) return undefined
    const admitted = this.#admit(job, index, cast)
    if (admitted === undefined) return undefined
    const { actor, member, args, keyed, restore } = admitted
    const context = new OnceContext(this.#options, { execution, target, index, keyed })
    if (takesContext(member, args)) args.push(context)
    const observation = this.#observe(command, target, execution.kind)
    const lap = this.#options.stopwatch?.start()
    const { type } = target
    const running: Running = { type, member, cast, keyed, restore, context, outcomes, observation, lap }
    const run = (): Promise<void> | undefined => {
      let value: unknown
      let isLater: boolean
      try {
        value = callMethod(member, actor, args)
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
  #settle({ type, member, cast, keyed, restore, outcomes, observation, lap }: Running): void {
    if (restore === undefined || isReturned(outcomes.last)) {
      if (cast.actor !== undefined) this.#options.state?.endCall?.(cast.actor, member.kind)
      cast.hasRun = true
      if (member.kind === "command") cast.isWritten = true
    } else {
      cast.actor = restore()
      outcomes.markUndone()
    }
    if (keyed !== undefined && isRemembered(outcomes.last)) {
      cast.isWritten = true
      ;(cast.answers ??= new Answers()).add(keyed, outcomes.last, this.#options.clock())
      ;(cast.answered ??= new Set()).add(keyed.key)
    }
    lap?.(type, member, outcomes.last)
    observation?.end(outcomes.last)
    outcomes.downgradeLast()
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
    { definition, actor, answers, row, kept, wasLater, hasRun, isWritten }: Cast,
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
    const isCommand = execution.kind === "command" && isWritten === true
    if (!isCommand && hasRun === true && isChanged && wasThere)
      return refuse("QueryChangedState", "a query changed the actor, which was undone: make it a command")
    if (state === undefined && wasLater !== true) {
      const left = kept ?? { row: undefined, instance: actor, answers }
      left.row = isChanged ? next : row
      left.instance = actor
      left.answers = answers
      this.#kept.set(target.id, left)
    }
    return isChanged && isCommand ? next : undefined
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
  readonly savepoints: Savepoints
  next: number
}

/** A command that may run. */
interface Admitted extends Pick<Running, "member" | "keyed" | "restore"> {
  readonly actor: object
  readonly args: Array<unknown>
}

/** A command that has begun. */
interface Running {
  readonly type: string
  readonly member: Member
  readonly cast: Cast
  /** Where its caller may ask for it again. */
  readonly keyed: KeyedCall | undefined
  /** With `onError: "rollback"`. */
  readonly restore: Restore | undefined
  readonly context: OnceContext
  readonly outcomes: Outcomes
  readonly observation: Observation | undefined
  readonly lap: Lap | undefined
}

interface Cast {
  readonly definition: ActorDefinition | undefined
  actor: object | undefined
  /** A call has run on it, and was not rolled back. */
  hasRun?: boolean
  /** A command has left something to store. Queries and refused calls never create an actor. */
  isWritten?: boolean
  answers: Answers | undefined
  /** Idempotency keys that were used in this execution. */
  answered?: Set<string>
  readonly row: Uint8Array | undefined
  /** A command on it was asynchronous: something of that may go on, and must find an actor that is no longer there, so it is not kept. */
  wasLater?: boolean
  /** As it was kept, if it was. */
  readonly kept: Kept | undefined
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
