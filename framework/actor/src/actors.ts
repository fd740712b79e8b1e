import {
  ByteWriter,
  digest,
  type Digest,
  downgradeOutcome,
  isExecuted,
  isRemembered,
  isReturnedAt,
  markUndone,
  type Refusal,
  SEMANTICS,
  Unsupported,
  writeRefused,
} from "@lockstep/core"
import { accessProblem, callerNameOf, type Callers } from "./access.ts"
import { countProblem, readArguments } from "./argument-bytes.ts"
import type { Issued, PastCall } from "./call.ts"
import { Changes, type Touched } from "./changes.ts"
import type { Position } from "./context.ts"
import type { ActorDefinition } from "./actor-class.ts"
import { guard } from "./guard.ts"
import { Answers, argumentsOf, type KeyedCall, keyOwnerOf } from "./idempotency.ts"
import { Invoker, type Method, type UncaughtError } from "./invoker.ts"
import { WrongBuild } from "./migration.ts"
import { ModuleMemory } from "./module-memory.ts"
import { Resident } from "./resident.ts"
import { Residents } from "./residents.ts"
import {
  type ActorRow,
  type ActorShelf,
  Asleep,
  checkRow,
  Frozen,
  frozenRow,
  revive,
  rowOf,
  stateOf,
} from "./row.ts"
import { UndoLog } from "./undo-log.ts"

/**
 * `"guarded"`: ambient time, time zone, locale, chance and I/O throw. `"checked"`: besides, every command runs twice, the
 * second time on a copy of the actor, and both must agree. Outcomes differ where they do not, so all replicas use one.
 */
export type Determinism = "guarded" | "checked"

/** A method of a type, with the live actors of that type. Looked up once per batch. */
export interface Target extends Method {
  readonly residents: Map<string, Resident>
  /** Undefined: nobody takes what commands change. */
  readonly touched: Touched | undefined
}

/** Where actors are that need not be in memory, and how many bytes of them are there all the same. */
export interface Passivation {
  readonly shelf: ActorShelf
  readonly bytesMax: number
}

/** The live actors of one replica of one partition: created on first use, executed one command at a time. */
export class Actors {
  readonly #definitions: ReadonlyMap<string, ActorDefinition>
  readonly #residents = new Map<string, Map<string, Resident>>()
  #changes: Changes | undefined
  readonly #checked: boolean
  readonly #memory: ModuleMemory | undefined
  readonly #invoker: Invoker
  readonly #callers: Callers | undefined
  #passivation: { readonly shelf: ActorShelf; readonly residents: Residents } | undefined
  #size = 0

  constructor(options: {
    readonly definitions: ReadonlyMap<string, ActorDefinition>
    readonly determinism: Determinism
    readonly callers?: Callers | undefined
  }) {
    guard.install()
    this.#callers = options.callers
    this.#invoker = new Invoker(options.callers)
    this.#definitions = options.definitions
    this.#checked = options.determinism === "checked"
    if (this.#checked)
      this.#memory = new ModuleMemory([...options.definitions.values()].map(({ actorClass }) => actorClass))
    for (const type of options.definitions.keys()) this.#residents.set(type, new Map())
  }

  /** The method that a batch names, or why there is none. `semantics`: the version of the rules for its entry. */
  find(type: string, member: string, semantics = SEMANTICS): Target | "UnknownActor" | "UnknownMethod" {
    const definition = this.#definitions.get(type)
    const residents = this.#residents.get(type)
    if (definition === undefined || residents === undefined) return "UnknownActor"
    const found = definition.members.get(member)
    if (found === undefined) return "UnknownMethod"
    const isLegacy = semantics < SEMANTICS && definition.mayBeLegacy
    return { definition, member: found, isLegacy, residents, touched: this.#changes?.of(type) }
  }

  /** From now on it is noted which actors commands change, for checkpoints. With a shelf, actors that it holds may leave memory. */
  noteChanges(passivation?: Passivation): Changes {
    if (passivation !== undefined)
      this.#passivation = { shelf: passivation.shelf, residents: new Residents(passivation.bytesMax) }
    return (this.#changes = new Changes(
      this.#definitions.values(),
      (resident, bytes, seq) => this.#passivation?.residents.kept(resident, bytes, seq),
      (type, { key }, seq, { message }) =>
        this.#invoker.report({
          target: `${type}(${JSON.stringify(key)})`,
          seq,
          error: `its state could not be restored as it is, and was changed to what can be, or frozen: ${message}`,
        }),
    ))
  }

  /** The shelf holds what was taken at this position: actors that no command has run on since may leave memory. */
  shelved(seq: number): void {
    this.#passivation?.residents.evict(seq, (resident) => {
      if (resident.change !== "none") return false // a later checkpoint holds it
      resident.home.delete(resident.key)
      return true
    })
  }

  /** Puts back an actor of a checkpoint: it is read when it is needed. Throws WrongBuild for one that could not be, ever. */
  restore({ type, key, bytes }: ActorRow): void {
    const [definition, residents] = [this.#definitions.get(type), this.#residents.get(type)]
    if (definition === undefined || residents === undefined)
      throw new WrongBuild(type, "which is not hosted here", "start the build that hosts it")
    checkRow(definition, bytes)
    if (this.#passivation === undefined) add(residents, key, new Asleep(bytes))
    this.#size++
  }

  /**
   * Executes one command and writes its outcome. Never throws for anything that the command does; throws Malformed where the
   * shelf's row of the actor is damaged.
   */
  execute(writer: ByteWriter, target: Target, command: Issued, position: Position): void {
    const start = writer.length
    this.#execute(writer, target, command, position)
    if (!isReturnedAt(writer, start))
      downgradeOutcome(writer, start, target.isLegacy ? undefined : position.caller)
  }

  #execute(writer: ByteWriter, target: Target, command: Issued, position: Position): void {
    const { member, isLegacy } = target
    const denied = accessProblem(member, position.caller, this.#callers)
    if (denied !== undefined) return writeRefused(writer, "Forbidden", denied)
    const sent = readArguments(member, command.readArgs())
    if (typeof sent === "string") return writeRefused(writer, "InvalidArgument", sent)
    const args = argumentsOf(sent)
    const miscount = isLegacy ? countProblem(member, args) : undefined
    if (miscount !== undefined) return writeRefused(writer, "InvalidArgument", miscount)
    const existing = this.#load(target, command.key, position)
    if (existing?.actor instanceof Frozen)
      return writeRefused(writer, "StateUnsupported", existing.actor.reason)
    const keyed = Array.isArray(sent) ? undefined : this.#withOwner(sent, target, position)
    // before validation: a schema that is stricter now must not deny that the call was executed
    if (keyed !== undefined && existing?.answers?.write(writer, keyed, position.nowMs) === true) return
    const invalid = this.#invoker.validate(target, args)
    if (invalid !== undefined) return writeRefused(writer, "InvalidArgument", invalid)
    const start = writer.length
    const resident = existing ?? this.#create(writer, target, command.key, position)
    if (resident === undefined) return markUndone(writer, start)
    let isKept = true
    if (this.#checked) isKept = this.#executeTwice(writer, target, resident, command, args, position)
    else if (target.definition.onError === "rollback")
      isKept = this.#executeAtomically(writer, target, resident, command, args, position)
    else this.#invoker.run(writer, target, resident, args, position)
    if (!isKept && !isLegacy) markUndone(writer, start)
    if (keyed !== undefined) {
      const outcome = writer.view().subarray(start)
      if (isLegacy ? isExecuted(outcome) : isRemembered(outcome))
        (resident.answers ??= new Answers()).add(keyed, outcome, position.nowMs)
    }
    if (existing !== undefined) return
    if (isLegacy || (isKept && member.kind === "command") || resident.answers !== undefined)
      this.#register(target, resident)
  }

  /** Errors that actors threw since this was called last, the first hundred of them. */
  takeUncaught(): ReadonlyArray<UncaughtError> {
    return this.#invoker.takeUncaught()
  }

  /** How many actors live here. */
  get size(): number {
    return this.#size
  }

  /** How many of them are in memory. */
  get resident(): number {
    let size = 0
    for (const residents of this.#residents.values()) size += residents.size
    return size
  }

  /** A digest of every actor's state: equal on correct replicas at equal positions. */
  digest(): Digest {
    const lines: Array<string> = []
    for (const [type, residents] of this.#residents) {
      const version = this.#definitions.get(type)?.version ?? 0
      for (const resident of residents.values()) {
        const { key, actor } = resident
        const row = actor instanceof Asleep ? actor.bytes : rowOf(version, resident)
        const bytes = row instanceof Unsupported ? frozenRow(version, new Frozen(row.message)) : row
        lines.push(line({ type, key, bytes }))
      }
    }
    for (const row of this.#passivation?.shelf.rows() ?? [])
      if (this.#residents.get(row.type)?.has(row.key) !== true) lines.push(line(row))
    return digest(lines.toSorted().join("\n"))
  }

  /** The actor with this key, awake and noted for the next checkpoint; undefined if it does not exist. */
  #load(target: Target, key: string, position: Position): Resident | undefined {
    const resident = target.residents.get(key) ?? this.#takeDown(target, key)
    if (resident === undefined) return undefined
    if (resident.change !== "touched" && target.touched !== undefined)
      this.#changes?.touch(target.touched, resident)
    if (resident.actor instanceof Asleep) this.#wake(target, resident, resident.actor, position)
    return resident
  }

  /** An actor that was put on the shelf: it is back in memory, asleep. */
  #takeDown({ definition, residents }: Target, key: string): Resident | undefined {
    const bytes = this.#passivation?.shelf.read(definition.type, key)
    return bytes && add(residents, key, new Asleep(bytes))
  }

  /** An actor of a checkpoint, now that a command needs it. */
  #wake({ definition }: Target, resident: Resident, asleep: Asleep, position: Position): void {
    const { actor: woken, answers } = asleep.wake(definition, { runs: this.#checked ? 2 : 1 })
    resident.actor = woken
    resident.answers = answers
    if (woken instanceof Frozen && woken.error !== undefined)
      this.#invoker.report({ target: `${definition.type}/migrations`, seq: position.seq, error: woken.error })
  }

  #withOwner(call: KeyedCall, { definition, isLegacy }: Target, { caller }: Position): KeyedCall {
    return isLegacy ? call : { ...call, owner: keyOwnerOf(definition, callerNameOf(caller, this.#callers)) }
  }

  /** Makes a new actor part of the replicated state. */
  #register({ residents, touched }: Target, resident: Resident): void {
    residents.set(resident.key, resident)
    this.#size++
    if (touched !== undefined) this.#changes?.touch(touched, resident)
  }

  /** A new actor. Where its constructor does what a command may not, that is the command's outcome, and there is none. */
  #create(writer: ByteWriter, target: Target, key: string, position: Position): Resident | undefined {
    const { definition, residents } = target
    const name = `${definition.type}(${JSON.stringify(key)})`
    let instance: object
    let twin: object | undefined
    guard.enter(() => `the constructor of ${name} at ${position.seq}`)
    try {
      instance = guard.silently(() => new definition.actorClass())
      if (this.#checked) twin = guard.silently(() => new definition.actorClass())
    } catch (error) {
      const violation = guard.leave()
      if (violation === undefined) this.#invoker.writeError(writer, target, position, error)
      else writeRefused(writer, "Nondeterminism", violation.message)
      return undefined
    }
    const violation = guard.leave()
    const state = twin && stateOf(instance)
    if (violation !== undefined) writeRefused(writer, "Nondeterminism", violation.message)
    else if (state instanceof Unsupported) writeRefused(writer, "StateUnsupported", state.message)
    else if (state !== undefined && twin !== undefined && !isState(twin, state))
      writeRefused(writer, "Nondeterminism", `two new actors like ${name} differ: ${ELSEWHERE}`)
    else return new Resident(residents, key, instance)
    return undefined
  }

  /** Runs the call, and rolls a failed command back. Returns whether its changes stay. */
  #executeAtomically(
    writer: ByteWriter,
    target: Target,
    resident: Resident,
    command: Issued,
    args: Array<unknown>,
    position: Position,
  ): boolean {
    const start = writer.length
    const undo = undoLogOf(resident)
    if (undo instanceof Unsupported) {
      writeRefused(writer, "StateUnsupported", undo.message)
      return false
    }
    const { definition, member } = target
    this.#invoker.run(writer, target, resident, args, position)
    if (isReturnedAt(writer, start) || member.kind === "query") {
      // queries too: one may change the actor unnoticed, and replicas begin their logs at different calls
      undo.calls.push({ member, command, position: { ...position } })
      return true
    }
    this.#rollBack(definition, resident, undo)
    return false
  }

  #rollBack(definition: ActorDefinition, resident: Resident, undo: UndoLog<PastCall>): void {
    resident.actor = revive(definition, undo.state)
    guard.withoutConsole(() => {
      for (const { member, command, position } of undo.calls) {
        discarded.reset()
        this.#invoker.runAgain(
          discarded,
          { definition, member, isLegacy: false },
          resident,
          command,
          position,
        )
      }
    })
    undo.expire()
  }

  /**
   * Runs the command, then again on a copy of the actor as it was before, and refuses it if the two disagree.
   * Returns whether its changes stay.
   */
  #executeTwice(
    writer: ByteWriter,
    target: Target,
    resident: Resident,
    command: Issued,
    args: Array<unknown>,
    position: Position,
  ): boolean {
    const start = writer.length
    // another replica, which was started later, does not have what the module remembers
    const remembers = this.#memory?.hasChanged === true
    const { actor } = resident
    const { left } = resident
    const before = stateOf(actor)
    if (before instanceof Unsupported || left?.equals(before) === false) {
      if (left !== undefined) resident.actor = revive(target.definition, left)
      const detail = `${target.definition.type}(${JSON.stringify(resident.key)}) has changed since its last command: ${BETWEEN}`
      writeRefused(writer, "Nondeterminism", detail)
      return false
    }
    resident.left = before
    this.#invoker.run(writer, target, resident, args, position)
    const isAtomic = target.definition.onError === "rollback" && target.member.kind === "command"
    if (isAtomic && !isReturnedAt(writer, start)) {
      resident.actor = revive(target.definition, before)
      return false
    }
    const first = Buffer.from(writer.view().subarray(start))
    const met = new Set<object>()
    const after = stateOf(actor, met)
    const refuse = (reason: Refusal, detail: string): false => {
      resident.actor = revive(target.definition, before)
      writer.truncate(start)
      writeRefused(writer, reason, detail)
      return false
    }
    if (after instanceof Unsupported)
      return refuse("StateUnsupported", `the command was undone: ${after.message}`)
    if (target.member.kind === "query" && !after.equals(before))
      return refuse(
        "QueryChangedState",
        `${target.member.name} is a query, and changed the actor: make it a command`,
      )
    const runAgain = (): string | undefined => {
      const twin = new Resident(resident.home, resident.key, revive(target.definition, before))
      writer.truncate(start)
      this.#invoker.runAgain(writer, target, twin, command, position)
      if (!first.equals(writer.view().subarray(start))) return "gave different results"
      return isState(twin.actor, after, met) ? undefined : "left different states"
    }
    let difference = runAgain()
    if (difference === undefined && remembers)
      this.#memory?.asAtFirst(() => {
        difference = runAgain()
      })
    if (difference !== undefined)
      return refuse(
        "Nondeterminism",
        `${target.member.target} ran twice on equal state and ${difference}: ${ELSEWHERE}`,
      )
    resident.left = after
    return true
  }
}

const ELSEWHERE =
  "it depends on something that is not in its arguments, state or context (a module variable, a cache, the order in which actors were created, …)"
const BETWEEN =
  "something that an earlier command began went on after it (a callback, an async function in a loop), or another actor shares an object with it"
/** Takes the outcomes of calls that a rollback repeats. */
const discarded = new ByteWriter(1024)

function line({ type, key, bytes }: ActorRow): string {
  return `${type} ${JSON.stringify(key)} ${digest(bytes)}`
}

/** The log by which the next call can be undone, begun anew if that is due. */
function undoLogOf(resident: Resident): UndoLog<PastCall> | Unsupported {
  const { undo } = resident
  if (undo?.isDue === false) return undo
  const state = stateOf(resident.actor)
  if (!(state instanceof Unsupported)) return (resident.undo = new UndoLog(state))
  undo?.extend()
  return undo ?? state
}

function add(residents: Map<string, Resident>, key: string, actor: object): Resident {
  const resident = new Resident(residents, key, actor)
  residents.set(resident.key, resident)
  return resident
}

function isState(instance: object, state: Buffer, met?: Set<object>): boolean {
  const other = stateOf(instance, met)
  return !(other instanceof Unsupported) && other.equals(state)
}
