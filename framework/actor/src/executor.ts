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

/** An outcome buffer that grew beyond this size is not reused. */
const SPARE_BYTES_MAX = 1024 * 1024

/**
 * Approximate size limit of the cache of decoded actors, which saves the next execution from decoding their
 * rows.
 */
const KEPT_BYTES_MAX = 64 * 1024 * 1024
/**
 * Estimated memory per cached actor beyond its row: the object, the map entry, and the pooled buffer that the
 * row retains.
 */
const KEPT_OVERHEAD_BYTES = 4096

/**
 * Runs commands in modes where a single replica executes them. Commands may be asynchronous and do I/O. The
 * executor holds only a cache: each request supplies the actors' state. Errors in a command become outcomes
 * and are never thrown.
 */
export class Executor {
  readonly #options: ExecutorOptions
  /** Decoded actors as their last execution left them, by actor id. */
  readonly #kept = new RecentMap<string, Kept>(
    KEPT_BYTES_MAX,
    ({ row }) => KEPT_OVERHEAD_BYTES + (row?.length ?? 0),
  )
  /** The outcome buffer of a finished execution, for the next one to reuse. */
  #spare: Outcomes | undefined

  constructor(options: ExecutorOptions) {
    this.#options = options
  }

  /**
   * Runs the commands and calls `done` once, synchronously if no command returns a promise. Executions on the
   * same actor must not overlap.
   */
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

  /**
   * Activates an actor, from the cache if its row matches. An actor that fails to activate is returned
   * frozen.
   */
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
    // Invalidate the cache entry until this execution ends.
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

  /** Validates a command. If it must not run, writes its outcome and returns undefined. */
  #admit(job: Job, index: number, cast: Cast): Admitted | undefined {
    const { execution, outcomes } = job
    const { definition, actor } = cast
    const { callers, state, clock } = this.#options
    const command = execution.commands[index] as ExecutedCommand // the caller checked the index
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
      if (cast.answered?.has(keyed.key) !== true) outcomes.keep(index) // executed in an earlier batch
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

  /** Runs one command and writes its outcome. Returns a promise if the command is asynchronous. */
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
      return this.#fail(running, error) // a getter in the result threw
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

  /**
   * Finishes a command whose outcome was just written: rolls back a failure, caches the outcome, and ends
   * tracing.
   */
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

  /**
   * Returns the actor's new row, if it changed. Discards changes made by a query, and state that cannot be
   * encoded.
   */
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

/** A decoded actor, cached between executions. */
interface Kept {
  /**
   * The row that matches `instance`. Undefined during an execution, and after one that left the instance
   * unusable.
   */
  row: Uint8Array | undefined
  instance: object
  answers: Answers | undefined
}

/** An execution in progress. */
interface Job {
  readonly execution: Execution
  readonly casts: ReadonlyArray<Cast>
  readonly outcomes: Outcomes
  readonly savepoints: Savepoints
  next: number
}

/** A command that passed validation. */
interface Admitted extends Pick<Running, "member" | "keyed" | "restore"> {
  readonly actor: object
  readonly args: Array<unknown>
}

/** A command in progress. */
interface Running {
  readonly type: string
  readonly member: Member
  readonly cast: Cast
  /** Set if the call has an idempotency key. */
  readonly keyed: KeyedCall | undefined
  /** Set if the class has `onError: "rollback"`. */
  readonly restore: Restore | undefined
  readonly context: OnceContext
  readonly outcomes: Outcomes
  readonly observation: Observation | undefined
  readonly lap: Lap | undefined
}

interface Cast {
  readonly definition: ActorDefinition | undefined
  actor: object | undefined
  /** A call ran on the actor and was not rolled back. */
  hasRun?: boolean
  /** A command left state to store. Queries and refused calls never create an actor. */
  isWritten?: boolean
  answers: Answers | undefined
  /** Idempotency keys used in this execution. */
  answered?: Set<string>
  readonly row: Uint8Array | undefined
  /**
   * An asynchronous command ran on the actor. Its leftover work could still mutate the instance, so the
   * instance is not cached.
   */
  wasLater?: boolean
  /** The actor's cache entry, if it had one. */
  readonly kept: Kept | undefined
}

/** Activates an actor through the CRDT adapter. Returns a `FrozenActor` if that fails. */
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

/** Decodes a row into an actor, migrating it if necessary. Throws {@link WrongBuild}. */
export function wake(definition: ActorDefinition, row: Uint8Array): Awake {
  return new Asleep(row).wake(definition, { runs: 1 })
}

function isSame(a: Uint8Array, b: Uint8Array): boolean {
  return a === b || Buffer.compare(a, b) === 0
}

/**
 * Whether both rows have the same class version (their first byte). Migration alters a row without any
 * command changing the actor.
 */
function isOfVersion(row: Uint8Array, next: Uint8Array): boolean {
  return row[0] === next[0]
}
