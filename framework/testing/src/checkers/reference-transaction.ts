import {
  type Action,
  type ActorContext,
  type ActorDefinition,
  type ActorMethod,
  type Ambient,
  callMethod,
  CommandContext,
  type CommandPosition,
  copyOfActor,
  decodeResult,
  encodeArguments,
  isDeleting,
  messageDenialReason,
  type NestedCall,
} from "@lockstep/actor"
import {
  ActorError,
  type ByteSlice,
  bytesOf,
  type CanonicalValue,
  copyState,
  decode,
  InvalidArgument,
  type RefusalReason,
  tagOf,
  Unsupported,
} from "@lockstep/core"
import { wireCopyOf } from "./value-copies.ts"

/** A method of one actor. */
export interface Target {
  readonly definition: ActorDefinition
  readonly member: ActorMethod
  readonly key: string
}

/** The partition in which a transaction runs. */
export interface ReferencePartition {
  /** By `actorNameOf`. */
  readonly actors: Map<string, object>
  definitionOf(type: string): ActorDefinition | undefined
  hasOpenRuns?(target: Target): boolean
  isQuarantined?(target: Target): boolean
  /** Replaces the context that a method receives. */
  wrapContext?(context: ActorContext): ActorContext
}

/** A command of a transaction that has returned. The outermost has no `caller`. */
interface KeptCommand extends Target {
  readonly args: ReadonlyArray<CanonicalValue>
  readonly caller: Target | undefined
  readonly result: CanonicalValue
}

/** Ends a transaction that replicas refuse. */
export class TransactionRefused extends Error {
  override readonly name: RefusalReason

  constructor(reason: RefusalReason) {
    super()
    this.name = reason
  }
}

const CALLS_MAX = 1000
const DEPTH_MAX = 8

/**
 * The oracle's transaction. It shares no code with the replicas' drafts: each call saves all actors, and restores
 * them if it fails.
 */
export class ReferenceTransaction {
  /** The commands whose changes are kept, in the order in which they have ended. */
  readonly commands: Array<KeptCommand> = []
  /** The clock and randomness of the innermost call. */
  readonly ambient: Ambient = {
    now: () => this.#position.nowMs,
    random: () => this.#stack.at(-1)?.ambient?.random() ?? 0,
  }
  readonly #partition: ReferencePartition
  readonly #position: CommandPosition
  readonly #totals = { sentBytes: 0, hasFailed: false }
  #stack: ReadonlyArray<Target & { readonly ambient: Ambient | undefined }> = []
  #calls = 0
  #failure: { readonly error: unknown } | undefined

  constructor(partition: ReferencePartition, position: CommandPosition) {
    this.#partition = partition
    this.#position = position
  }

  /** Runs a method, and returns a copy of its result. Throws its error, or the first that no method may handle. */
  run(
    target: Target,
    args: ReadonlyArray<CanonicalValue>,
    position = this.#position,
  ): { readonly result: CanonicalValue; readonly actions: ReadonlyArray<Action> } {
    const [{ definition, member, key }, partition, stack] = [target, this.#partition, this.#stack]
    const [{ actors }, name, context] = [partition, actorNameOf(definition.type, key), new CommandContext()]
    const [saved, commandCount] = [new Map(actors), this.commands.length]
    const transaction = { totals: this.#totals, call: (call: NestedCall) => this.#call(target, call) }
    context.begin(
      { ...position, hasOpenRuns: partition.hasOpenRuns?.(target) === true, transaction },
      target,
      target,
    )
    this.#stack = [...stack, { ...target, ambient: CommandContext.ambientOf(context) }]
    try {
      const actor = copyOfActor(definition, actors.get(name))
      if (actor === undefined) throw new TransactionRefused("StateUnsupported")
      const own = CommandContext.argumentOf(context)
      const copies = args.map((one) => wireCopyOf(one, definition.values))
      const given = withContext(member, copies, partition.wrapContext?.(own) ?? own)
      const result = wireCopyOf(callMethod(member, actor, given), definition.values)
      if (this.#failure !== undefined) throw this.#failure.error
      const actions = context.takeActions()
      if (member.kind === "query") return { result, actions }
      if (isDeleting(actions)) actors.delete(name)
      else if (copyState(actor, definition.values.wire) instanceof Unsupported)
        throw new TransactionRefused("StateUnsupported")
      else actors.set(name, actor)
      this.commands.push({ ...target, args, caller: stack.at(-1), result })
      return { result, actions }
    } catch (error) {
      actors.clear()
      for (const [one, actor] of saved) actors.set(one, actor)
      this.commands.length = commandCount
      throw this.#failure === undefined ? error : this.#failure.error
    } finally {
      this.#stack = stack
      context.end()
    }
  }

  #call(caller: Target, call: NestedCall): unknown {
    if (this.#failure !== undefined) throw this.#failure.error
    try {
      const position = this.#positionOfCall(caller)
      const target = this.#admit(caller, call, position)
      const { result, actions } = this.run(target, argumentsOf(call), position)
      const { type, messaging } = target.definition
      if (messaging && target.member.kind === "command")
        call.record({ _tag: "Called", type, key: call.key, actions })
      return decodeResult(call.member, result)
    } catch (error) {
      if (this.#failure === undefined && error instanceof ActorError && !error.isException)
        throw new ActorError({
          code: error.code,
          data: wireCopyOf(error.data, call.definition.values),
          tookEffect: "no",
        })
      this.#failure ??= { error }
      throw new Error("the transaction has failed", { cause: error })
    }
  }

  #positionOfCall({ definition: { type }, key }: Target): CommandPosition {
    const [{ log, seq, index, caller, session, number, message }, count] = [this.#position, ++this.#calls]
    const id = `${message?.id ?? `${caller}/${session}/${number}`}/${count}`
    return {
      ...this.#position,
      seed: `${message?.id ?? `${log}/${seq}/${index}`}/${count}`,
      message: { id, sender: { group: "simulated", type, key }, kind: "request", missed: 0 },
    }
  }

  #admit(caller: Target, { key, ...call }: NestedCall, { message }: CommandPosition): Target {
    const definition = this.#partition.definitionOf(call.definition.type)
    const member = definition?.members.get(call.member.name)
    const isPermitted =
      definition !== undefined &&
      member !== undefined &&
      member.workflow === undefined &&
      (caller.member.kind === "command" || member.kind === "query") &&
      this.#calls <= CALLS_MAX &&
      this.#stack.length <= DEPTH_MAX &&
      this.#stack.every((one) => one.definition !== definition || one.key !== key) &&
      this.#stack.every((one) => one.member.transaction !== "tag" || (tagOf(key) ?? "") === tagOf(one.key))
    if (!isPermitted) throw new TransactionRefused("InvalidArgument")
    if (this.#partition.isQuarantined?.({ definition, member, key })) throw new TransactionRefused("Stuck")
    if (message && messageDenialReason(member, message)) throw new TransactionRefused("Forbidden")
    return { definition, member, key }
  }
}

export function actorNameOf(type: string, key: string): string {
  return `${type}\0${key}`
}

export function withContext(
  member: { readonly args: unknown; readonly parameters: number },
  args: ReadonlyArray<CanonicalValue>,
  context: ActorContext,
): Array<unknown> {
  return member.args !== undefined || args.length < member.parameters ? [...args, context] : [...args]
}

function argumentsOf({ member, args }: NestedCall): ReadonlyArray<CanonicalValue> {
  try {
    const encoded = encodeArguments(member, args) as ByteSlice // replicas refuse an asynchronous schema
    return decode(bytesOf(encoded), member.form) as ReadonlyArray<CanonicalValue> // an argument list
  } catch (error) {
    throw error instanceof InvalidArgument ? new TransactionRefused("InvalidArgument") : error
  }
}
