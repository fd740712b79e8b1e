import type { ActorMethod } from "./actor-class.ts"
import { type Admission, Refusal } from "./admission.ts"
import type {
  ActorToExecute,
  ChangedPage,
  CommandToExecute,
  ExecutionRequest,
  ExecutionResult,
} from "./execution.ts"
import { type ActorSurroundings, LoadedActor } from "./loaded-actor.ts"
import { type Action, type ActionSource, sentBytesOf } from "./messaging.ts"
import type { OutcomeBuffer } from "./outcome-buffer.ts"
import type { CallGate } from "./quarantine.ts"
import { needsMigration } from "./row.ts"
import type { PageSource } from "./page-source.ts"
import { pageSourceOf } from "./staged-pages.ts"
import { Savepoints } from "./savepoints.ts"
import { CALLS_PER_HEAP_CHECK } from "./working-set.ts"

/**
 * A batch's remaining commands are postponed once it has produced this many bytes of rows. The rows travel as one
 * record, which must fit into the peers' memory, and reach them before any timeout.
 */
const BATCH_ROW_BYTES_MAX = 4 * 1024 * 1024
/** The heap is checked after each actor whose row has this size, because its objects can take ten times as much. */
const LARGE_ROW_BYTES_MIN = 64 * 1024
/** The approximate size of a message's row beyond its arguments. */
const MESSAGE_ROW_OVERHEAD_BYTES = 128

/**
 * A batch ends early once its migrations, or its handlers, have taken this long. Its progress is then committed, and
 * its other actors are unlocked.
 */
const BATCH_WORK_MS_MAX = 250

/** The state that all jobs of an executor share. */
export interface ExecutorParts extends ActorSurroundings {
  readonly admission: Admission
  /** The methods that have returned a promise, whether or not they are declared `async`. */
  readonly returningPromises: Set<ActorMethod>
  /** The methods that have overflowed the stack, left something other than data, or failed on a recording view. Each of their calls gets a savepoint. */
  readonly undone: Set<ActorMethod>
}

/** An actor of a request, or the reason why it is not loaded. */
export type JobActor =
  | LoadedActor
  /** All its calls are in quarantine, and its constructor or migration may be the cause. `gate` refuses them. */
  | { readonly _tag: "Quarantined"; readonly gate: CallGate }
  | { readonly _tag: "UnknownClass" }
  /** The batch ends before its first command. */
  | { readonly _tag: "Postponed" }

/** The progress of one `ExecutionRequest` while the executor runs its commands. */
export class Job {
  readonly parts: ExecutorParts
  readonly execution: ExecutionRequest
  readonly actors: Array<JobActor>
  readonly outcomes: OutcomeBuffer
  readonly savepoints: Savepoints
  readonly pageSource: PageSource
  next = 0
  /** True once a command has failed while its code goes on. The remaining ones must not share its actor. */
  isInterrupted = false
  /** The commands from this index on are postponed, because their actors have not been loaded or nobody wants them. */
  #end = 0
  /** The commands that must run again before the next one, in order. */
  #repeats: Array<number> | undefined
  readonly #actions: Array<ReadonlyArray<Action> | undefined> | undefined
  readonly #rows: Array<Uint8Array | undefined>
  #pages: ReadonlyArray<ChangedPage> | undefined
  /** The size of the rows of the actors that are finished, of all changed pages, and of all messages and events. */
  #rowBytes = 0
  /** The time after which no further handler starts. Undefined for a client's batch, whose caller has a deadline. */
  readonly #handlersUntilMs: number | undefined
  /** The time after which no further actor is loaded. Undefined until one needs a migration. */
  #migrationsUntilMs: number | undefined
  /** The commands before this index have been checked against the outbox's room. */
  #roomGivenBelow = 0

  constructor(parts: ExecutorParts, execution: ExecutionRequest, outcomes: OutcomeBuffer) {
    this.parts = parts
    this.execution = execution
    this.actors = execution.actors.map(() => POSTPONED)
    this.outcomes = outcomes
    this.savepoints = new Savepoints(parts.options.state, execution.writer)
    this.pageSource = pageSourceOf(execution.readRow)
    this.#actions = execution.routes && []
    this.#rows = execution.actors.map(() => undefined)
    this.#loadAll()
    const hasHandlers = execution.commands.length > 1 && execution.commands[0]?.message !== undefined
    this.#handlersUntilMs = hasHandlers ? parts.options.clock() + BATCH_WORK_MS_MAX : undefined
  }

  get hasRemaining(): boolean {
    return this.next < this.#end && !this.isInterrupted
  }

  postponeRemaining(): void {
    this.#end = this.next
  }

  /** Makes a command run again before the next one. */
  repeat(index: number): void {
    this.#repeats = [index, ...(this.#repeats ?? [])]
  }

  takeRepeat(): number | undefined {
    return this.isInterrupted ? undefined : this.#repeats?.shift()
  }

  /** Whether the next command may run. Encodes the previous command's actor if the batch has no further use for it. */
  mayContinue(): boolean {
    const { execution, next } = this
    if (!this.hasRemaining || this.outcomes.length >= execution.room || this.savepoints.isFull) return false
    const actor = next === 0 ? undefined : execution.commands[next - 1]?.actor
    const last = actor === undefined ? undefined : this.actors[actor]
    if (last?._tag === "Loaded") this.#rowBytes += last.takePageBytes()
    if (actor !== undefined) this.#finishActor(actor, next)
    if (next > 0 && this.#isPast(this.#handlersUntilMs)) return false
    return this.#rowBytes < BATCH_ROW_BYTES_MAX && !this.#isCrowdedAt(next)
  }

  /** Returns the refusal of a command for whose actions the outbox has no room. A repeated command keeps its room. */
  refusalOf(index: number, call: ActionSource, actions: ReadonlyArray<Action>): Refusal | undefined {
    if (index < this.#roomGivenBelow) return undefined
    const refusal = this.execution.refusalOf?.(call, actions)
    if (refusal === undefined) this.#roomGivenBelow = index + 1
    return refusal
  }

  /** Records the actions of a command whose changes are kept. */
  keep(index: number, actions: ReadonlyArray<Action>): void {
    if (this.#actions === undefined) return
    this.#actions[index] = actions
    this.#rowBytes += sentBytesOf(actions, MESSAGE_ROW_OVERHEAD_BYTES)
  }

  /**
   * Loads an actor again, to undo a command that has no savepoint. That also undoes the batch's earlier commands on
   * the actor. They are repeated if all were synchronous, and refused otherwise.
   */
  reload(loaded: LoadedActor, index: number): void {
    const { commands } = this.execution
    const { actor } = commands[index] as CommandToExecute // the command has run
    if (loaded.isWritten) {
      const executed = commands.flatMap((one, i) =>
        one.actor === actor && i < index && this.outcomes.hasRun(i) ? i : [],
      )
      for (const i of executed) this.#undo(i, UNDONE_BY_LATER_CALL)
      if ((loaded.firstAsync ?? index) >= index) this.#repeats = [...executed, ...(this.#repeats ?? [])]
    }
    loaded.reload()
  }

  finish(): ExecutionResult {
    const { parts, execution, outcomes, next } = this
    for (let actor = 0; actor < this.actors.length; actor++)
      this.#finishActor(actor, execution.commands.length)
    if (parts.options.isHeapCrowded?.() === true) parts.cache.shrink()
    for (let left = execution.commands.length - next; left > 0; left--) outcomes.refused("Postponed", "")
    const actions = this.#actions
    return {
      token: execution.token,
      outcomes: outcomes.take(),
      rows: this.#rows,
      pages: this.#pages,
      ...(actions && { actions }),
    }
  }

  /** Loads the commands' actors until the heap is crowded, or their migrations have taken too long. */
  #loadAll(): void {
    for (const { actor: index, member } of this.execution.commands) {
      if (this.#isCrowdedAt(this.#end) || (this.#end > 0 && this.#isPast(this.#migrationsUntilMs))) break
      const target = this.execution.actors[index]
      let actor = this.actors[index]
      if (target === undefined || actor === undefined) break
      this.#end++
      if (actor._tag === "Postponed" || actor._tag === "Quarantined")
        this.actors[index] = actor = this.#load(target, member)
      if (actor._tag === "Loaded") actor.end = this.#end
    }
  }

  #load(target: ActorToExecute, member: string): JobActor {
    const { gate, definitions } = this.parts.options
    const { type, key, decoded } = target
    const row = decoded === undefined ? target.row : undefined // CRDTs have no migrations
    const definition = definitions.get(type)
    const migrates = definition !== undefined && needsMigration(definition, row)
    if (migrates) this.#migrationsUntilMs ??= this.parts.options.clock() + BATCH_WORK_MS_MAX
    // A stuck migration has a quarantine of its own, because a call of any method would run it.
    const detail =
      gate?.admit(type, key, member) ?? (migrates ? gate?.admit(type, key, "migrations") : undefined)
    if (detail !== undefined) return { _tag: "Quarantined", gate: { admit: () => detail } }
    if (definition === undefined) return { _tag: "UnknownClass" }
    return new LoadedActor(this.parts, this, target, definition)
  }

  #isPast(timeMs: number | undefined): boolean {
    return timeMs !== undefined && this.parts.options.clock() > timeMs
  }

  /** Whether the batch must end before this command, because its actors would fill the heap. */
  #isCrowdedAt(index: number): boolean {
    if (index === 0) return false
    const { actors, commands } = this.execution
    const followsLargeActor =
      (actors[commands[index - 1]?.actor ?? 0]?.row?.length ?? 0) >= LARGE_ROW_BYTES_MIN
    const isChecked = followsLargeActor || index % CALLS_PER_HEAP_CHECK === 0
    return isChecked && this.parts.options.isHeapCrowded?.() === true
  }

  /** Finishes an actor once, if all its commands precede `end`. If its changes are discarded, refuses all its calls. */
  #finishActor(index: number, end: number): void {
    const actor = this.actors[index]
    if (actor?._tag !== "Loaded" || actor.end > end || actor.isFinished) return
    const row = actor.finish()
    if (row instanceof Refusal) {
      for (const [i, command] of this.execution.commands.entries())
        if (command.actor === index) this.#undo(i, row)
      return
    }
    this.#rows[index] = row
    this.#rowBytes += row?.length ?? 0
    const pages = row && actor.changedPages
    if (pages !== undefined && pages.length > 0) this.#pages = this.#pages?.concat(pages) ?? pages
  }

  /** Replaces a command's outcome with a refusal, and discards its actions. */
  #undo(index: number, { reason, detail }: Refusal): void {
    this.outcomes.undo(index, reason, detail)
    if (this.#actions !== undefined) this.#actions[index] = undefined
  }
}

const POSTPONED: JobActor = { _tag: "Postponed" }
const UNDONE_BY_LATER_CALL = new Refusal(
  "StateUnsupported",
  "a later call in the same request batch overflowed the stack or stored something that is not data, so the batch's commands on this actor were rolled back. Call again",
)
