import { isDeepStrictEqual } from "node:util"
import {
  ACTOR_KEY_LENGTH_MAX,
  ActorError,
  type ByteSlice,
  ByteWriter,
  copyState,
  decodeOutcomes,
  encodeRefusedOutcome,
  InvalidArgument,
  isException,
  isStackOverflow,
  isSuccessOutcome,
  isSuccessOutcomeAtOffset,
  type Outcome,
  ownWork,
  readerOf,
  requireFreeStack,
  tablesIn,
  type TableSlot,
  tagOf,
  Unsupported,
  writeRefusedOutcome,
  sizeOfState,
} from "@lockstep/core"
import { type CallingMethod, isDeleting, type NestedCall, NO_ACTIONS } from "./action-context.ts"
import { ActorPages, type PageRows, treesOf, WriteBudget } from "./actor-pages.ts"
import { type Admission, Refusal } from "./admission.ts"
import { readArguments } from "./argument-bytes.ts"
import { decodeResultAtReplica, encodeArgumentsAtReplica } from "./arguments.ts"
import type { ActorKeyAndArguments } from "./call.ts"
import type { CallRunner, ResolvedMethod } from "./call-runner.ts"
import { checkActorKey } from "./client.ts"
import { commandIdentityOf, type CommandPosition, idOf, seedOf } from "./context.ts"
import { determinismGuard } from "./guard.ts"
import { argumentsOf } from "./idempotency.ts"
import type { ActorMethodInvoker } from "./invoker.ts"
import { checkKeptState, queryChangedDetailOf, undoneDetailOf } from "./kept-state.ts"
import { outlet } from "./logger.ts"
import type { Action, ReceivedMessage } from "./messaging.ts"
import type { CommandTraceHandle } from "./observer.ts"
import { ResidentActor } from "./resident-actor.ts"
import { type ActorDecodedFromRow, actorFromFields, encodedStateOf, hasState } from "./row.ts"
import { actorRowId } from "./row-id.ts"
import { LONE_PARTITION, type PartitionFacts, scopeProblemOf } from "./transaction-scope.ts"
import { beneathUserCode, UserCodeFailure } from "./user-code.ts"

// Replicas vote on the texts and limits in this file. Change them only with `SEMANTICS_VERSION`.

const CALLS_MAX = 1000
const DEPTH_MAX = 8
const COPIED_VALUES_MAX = 1_000_000

/** The parts of an actor table that transactions use. None of them changes replicated state. */
export interface TransactionHost {
  readonly admission: Admission
  readonly invoker: ActorMethodInvoker
  readonly pages: PageRows
  /** Set if determinism is checked. A query that changes its actor is then refused. Otherwise the change is lost. */
  readonly beginCheck: CallRunner["beginCheck"] | undefined
  /** Looks up a callee under the execution rules of its caller. */
  find(caller: ResolvedMethod, call: NestedCall, message: ReceivedMessage): ResolvedMethod | string
  /** Returns undefined if the actor does not exist. Throws Malformed if its row is damaged. */
  peek(target: ResolvedMethod, key: string, position: CommandPosition): ActorDecodedFromRow | undefined
  /** Returns undefined if the constructor has failed, and has then written that as an outcome. */
  create(writer: ByteWriter, target: ResolvedMethod, key: string, at: CommandPosition): object | undefined
}

/** The state that a command has left in a copy of its actor. */
export interface Draft {
  readonly target: ResolvedMethod
  readonly key: string
  /** Undefined after a deletion. */
  readonly actor: object | undefined
  /** The actor before the transaction. Undefined if it did not exist. */
  readonly stored: ActorDecodedFromRow | undefined
  /** The rough size of `actor`. */
  readonly bytes: number
}

/** The state from which a call starts. */
type DraftSource = Pick<Draft, "actor" | "stored">

/** An admitted call of a method with the option `transaction`. */
interface OutermostCall {
  readonly target: ResolvedMethod
  readonly actor: object
  readonly command: ActorKeyAndArguments
  readonly args: Array<unknown>
  readonly position: CommandPosition
}

/**
 * Runs a transaction, and writes its outcome. Returns its changes if it has succeeded. Throws Malformed for a damaged
 * row. See docs/internals/decisions/0047-a-transaction-runs-on-drafts.md.
 */
export function runTransaction(
  host: TransactionHost,
  writer: ByteWriter,
  { target, actor, command, args, position }: OutermostCall,
): Pick<Transaction, "drafts" | "actions"> | undefined {
  const [start, check, first] = [writer.length, host.beginCheck?.(target), new Transaction(host, position)]
  if (!first.run(writer, target, command.key, actor, args)) return undefined
  if (check === undefined) return first
  const outcome = Buffer.from(writer.view().subarray(start))
  const difference = check(() => {
    const second = new Transaction(host, { ...position, observer: undefined })
    const again = argumentsOf(readArguments(target.member, readerOf(command)) as Array<unknown>) // as the first time
    host.admission.validate(target, again, position)
    writer.truncate(start)
    ownWork.repeats++
    determinismGuard.silently(() => second.run(writer, target, command.key, actor, again))
    return outcome.equals(writer.view().subarray(start))
      ? first.differenceFrom(second)
      : "gave different results"
  })
  if (difference === undefined) return first
  writer.truncate(start)
  writeRefusedOutcome(writer, "Nondeterminism", difference)
  return undefined
}

/** One run of a transaction. Each call runs on a copy of its actor, so a rollback only forgets drafts. */
class Transaction {
  /** In the order in which their commands have ended. The outermost command's is the last. */
  readonly drafts: Array<Draft> = []
  /** The actions of the outermost method, which contain those of its callees. */
  actions = NO_ACTIONS
  readonly #host: TransactionHost
  readonly #position: CommandPosition
  readonly #facts: PartitionFacts
  readonly #totals = { sentBytes: 0, hasFailed: false }
  readonly #writes = new WriteBudget()
  #calls = 0
  #copiedValues = 0
  /** The size of all drafts so far, including those that were replaced or forgotten. */
  #draftBytes = 0
  /** The call whose method may call another actor now. */
  #running: Frame | undefined
  #failure: Failure | undefined

  constructor(host: TransactionHost, position: CommandPosition) {
    this.#host = host
    this.#position = position
    this.#facts = position.facts ?? LONE_PARTITION
  }

  /** Writes the outcome, and returns true on success. */
  run(writer: ByteWriter, target: ResolvedMethod, key: string, actor: object, args: Array<unknown>): boolean {
    const [{ invoker }, position, start] = [this.#host, this.#position, writer.length]
    const frame = { target, key, caller: undefined, depth: 0, invoker }
    const draft = { actor, stored: undefined }
    ownWork.isInTransaction = true
    try {
      this.actions = this.#invoke(writer, frame, draft, args, { ...position })
    } finally {
      ownWork.isInTransaction = false
    }
    const failure = this.#failure
    if (failure === undefined) return isSuccessOutcomeAtOffset(writer, start)
    invoker.discardInner()
    writer.truncate(start)
    if (failure.outcome !== undefined) writer.raw(failure.outcome)
    else if (failure.isOwn && !isStackOverflow(failure.error)) throw failure.error
    else invoker.writeFailure(writer, target, key, position, new UserCodeFailure(failure.error, undefined))
    return false
  }

  /** Describes how the changes of another run differ from this one's, if they do. */
  differenceFrom(other: Transaction): string | undefined {
    if (!isDeepStrictEqual(this.actions, other.actions)) return "sent different messages or events"
    const isSame = (draft: Draft, index: number): boolean => {
      const { target, key, actor } = draft
      const [twin, { form }] = [other.drafts[index], target.member]
      if (twin === undefined || !isOf(twin, target, key)) return false
      if (actor === undefined || twin.actor === undefined) return actor === twin.actor
      // Only an actor's last draft is kept. The others would each repeat its earlier writes to tables.
      if (draft !== this.drafts.findLast((one) => isOf(one, target, key))) return true
      const state = encodedStateOf(actor, form)
      return !(state instanceof Unsupported) && hasState(twin.actor, state, form)
    }
    const areSame = this.drafts.length === other.drafts.length && this.drafts.every(isSame)
    return areSame ? undefined : "left different states"
  }

  /** Runs a method on a copy of the actor in `from`, and writes its outcome. Returns the actions that are kept. */
  #invoke(
    writer: ByteWriter,
    frame: Frame,
    from: DraftSource,
    args: Array<unknown>,
    position: Omit<CommandPosition, "transaction"> & { transaction?: CallingMethod | undefined },
  ): ReadonlyArray<Action> {
    const [{ target, key, invoker }, start, draftCount] = [frame, writer.length, this.drafts.length]
    const { definition, member } = target
    const refuse = ({ reason, detail }: Refusal): ReadonlyArray<Action> => {
      writer.truncate(start)
      writeRefusedOutcome(writer, reason, detail)
      return NO_ACTIONS
    }
    const unfit = member.transaction && scopeProblemOf(member, this.#facts.partitioning())
    if (unfit !== undefined)
      return refuse(new Refusal("InvalidArgument", `${unfit.problem}: ${unfit.remedy}`))
    const copy = from.actor
      ? this.#copy(target, from.actor)
      : this.#host.create(writer, target, key, position)
    if (copy === undefined) return NO_ACTIONS
    if (copy instanceof Refusal) return refuse(copy)
    const pages = definition.hasTables
      ? new ActorPages(this.#host.pages, definition.type, key, treesOf(copy), this.#writes)
      : undefined
    const isCompared = member.kind === "query" && this.#host.beginCheck !== undefined
    const hasChanged = isCompared ? changeDetectorOf(target, copy) : undefined
    position.transaction = { totals: this.#totals, call: (call) => this.#call(frame, call) }
    invoker.pages = pages
    this.#running = frame
    invoker.run(writer, target, new ResidentActor(target.residents, key, copy), args, position)
    this.#running = undefined
    pages?.close()
    if (this.#failure !== undefined || !isSuccessOutcomeAtOffset(writer, start)) {
      this.drafts.length = draftCount
      return NO_ACTIONS
    }
    if (hasChanged?.() === true) return refuse(new Refusal("QueryChangedState", queryChangedDetailOf(member)))
    if (member.kind === "query") return NO_ACTIONS
    const { actions } = invoker
    const source = { type: definition.type, key, message: position.message }
    const lacksRoom = frame.depth === 0 ? this.#facts.refusalOf(source, actions) : undefined
    if (lacksRoom !== undefined) return refuse(lacksRoom)
    const actor = isDeleting(actions) ? undefined : dataOf(target, copy, pages)
    if (actor instanceof Unsupported) return refuse(new Refusal("StateUnsupported", undoneDetailOf(actor)))
    const bytes = actor === undefined ? 0 : sizeOfState(actor, definition.values)
    const draft = { target, key, actor, stored: from.stored, bytes }
    if (!this.#hasRoomFor(draft))
      return refuse(
        new Refusal(
          "InvalidArgument",
          `the actors that one transaction changes may have ${definition.transactionBytesMax} bytes of ordinary fields in all. Keep large data in a Table, or divide the work`,
        ),
      )
    this.drafts.push(draft)
    return actions
  }

  /** Counts a draft, and returns whether all changed actors fit the limit. An actor counts with its last draft. */
  #hasRoomFor({ target, key, bytes }: Draft): boolean {
    const { transactionBytesMax } = target.definition
    if ((this.#draftBytes += bytes) <= transactionBytesMax) return true
    const sizes = new Map(
      this.drafts.map((one) => [actorRowId(one.target.definition.type, one.key), one.bytes]),
    )
    sizes.set(actorRowId(target.definition.type, key), bytes)
    return sizes.values().reduce((sum, size) => sum + size) <= transactionBytesMax
  }

  #copy({ definition }: ResolvedMethod, actor: object): object | Refusal {
    const copy = copyState(actor, definition.values.wire, { accepts: "losses" })
    if (copy instanceof Unsupported) return new Refusal("StateUnsupported", copy.message)
    this.#copiedValues += copy.size
    if (this.#copiedValues <= COPIED_VALUES_MAX) return actorFromFields(definition, copy.fields)
    return new Refusal(
      "InvalidArgument",
      `each call of a transaction copies its actor's fields, up to ${COPIED_VALUES_MAX} values in all. Keep large collections in a Table`,
    )
  }

  /**
   * Serves `context.call`. User code may catch whatever this throws, and the stack may be nearly full, so every failure
   * except a callee's ActorError is remembered.
   */
  #call(caller: Frame, call: NestedCall): unknown {
    if (this.#running !== caller) throw new Error(HANDLE_USED_ELSEWHERE)
    if (this.#failure !== undefined) throw new Error(ABORTED)
    let [isOwn, refusal]: [boolean, ActorError | undefined] = [false, undefined]
    this.#running = undefined
    try {
      const args = encodedArgumentsOf(call)
      isOwn = true
      const bytes =
        args instanceof Uint8Array ? args : beneathUserCode(() => this.#execute(caller, call, args))
      isOwn = false
      if (this.#failure === undefined) {
        const outcome = decodeOutcomes(bytes, 1, [call.member])[0] as Outcome // exactly one was decoded
        if (outcome._tag === "Returned") return decodeResultAtReplica(call.member, outcome.value)
        if (outcome._tag === "Refused")
          this.#fail(encodeRefusedOutcome(outcome.reason, `${nameOf(call)}: ${outcome.detail}`))
        else if (isException(outcome)) this.#fail(bytes)
        else refusal = new ActorError({ code: outcome.code, data: outcome.data, tookEffect: "no" })
      }
    } catch (error) {
      this.#failure ??= { error, isOwn }
      this.#totals.hasFailed = true
    } finally {
      this.#running = caller
    }
    throw refusal ?? new Error(ABORTED)
  }

  #fail(outcome: Uint8Array): void {
    requireFreeStack() // a schema or a migration reports an overflow as a failure of its own
    this.#failure = { outcome: Buffer.from(outcome) }
    this.#totals.hasFailed = true
  }

  /** Admits and runs a call. Returns its outcome, which is valid until the next call. */
  #execute(caller: Frame, call: NestedCall, args: ByteSlice): Uint8Array {
    const [outer, facts, { key }, number] = [this.#position, this.#facts, call, ++this.#calls]
    const { type } = caller.target.definition
    const sender = { group: facts.groupOf(type), type, key: caller.key }
    const message = { id: `${idOf(outer)}/${number}`, sender, kind: "request", missed: 0 } as const
    const isHosted = facts.groupOf(call.definition.type) === sender.group
    const target = isHosted ? this.#host.find(caller.target, call, message) : "UnknownActor"
    if (typeof target === "string")
      return encodeRefusedOutcome(
        "InvalidArgument",
        target === "UnknownActor"
          ? `the class is not in group ${sender.group}. ${USE_MESSAGE}`
          : "a transaction can call only a method with @Command() or @Query()",
      )
    const refusal = this.#screen(caller, target, key)
    if (refusal !== undefined) return encodeRefusedOutcome(refusal.reason, refusal.detail)
    const callee = { type: target.definition.type, key }
    const position = {
      ...outer,
      message,
      seed: `${seedOf(outer)}/${number}`,
      backlog: undefined,
      hasOpenRuns: facts.hasOpenRuns(callee),
    }
    const depth = caller.depth + 1
    const frame = { target, key, caller, depth, invoker: caller.invoker.inner }
    const writer = (writers[depth] ??= new ByteWriter())
    writer.reset()
    writer.setLimit()
    const run = (): void => {
      const actions = this.#admitAndInvoke(writer, frame, args, position)
      // The outbox must hear of every command of a class with messaging, even of one without actions.
      const isKept = target.member.kind === "command" && isSuccessOutcome(writer.view())
      if (isKept && (target.definition.messaging || actions.length > 0))
        call.record({ _tag: "Called", ...callee, actions })
    }
    let span: CommandTraceHandle | undefined
    const [{ observer }, index] = [outer, outer.message === undefined ? outer.index : undefined]
    if (observer?.beginCall !== undefined)
      outlet.report(() => (span = observer.beginCall?.(commandIdentityOf(target, key, position), index)))
    if (span === undefined) run()
    else {
      span.run(run)
      outlet.report(() => span?.end(this.#failure?.outcome ?? writer.view()))
    }
    return writer.view()
  }

  /** Makes the checks that only a nested call needs, and those that a partition makes for an arriving one. */
  #screen(caller: Frame, target: ResolvedMethod, key: string): Refusal | undefined {
    const [{ definition, member }, { message }] = [target, this.#position]
    const problem =
      this.#calls > CALLS_MAX
        ? `a transaction can make ${CALLS_MAX} calls. Divide the work among several commands`
        : problemOf(caller, target, key)
    if (problem !== undefined) return new Refusal("InvalidArgument", problem)
    const stuck = this.#facts.quarantineOf({ type: definition.type, key, member: member.name })
    if (stuck !== undefined) return new Refusal("Stuck", stuck)
    // Handlers run in spite of a backlog, because they drain it.
    const isTurnedAway = message === undefined && member.kind === "command"
    const backlog = isTurnedAway ? this.#facts.overloadOf(definition) : undefined
    return backlog === undefined ? undefined : new Refusal("Backlogged", backlog)
  }

  #admitAndInvoke(
    writer: ByteWriter,
    frame: Frame,
    args: ByteSlice,
    position: CommandPosition,
  ): ReadonlyArray<Action> {
    const [{ admission }, { target, key }] = [this.#host, frame]
    const sent = admission.read(target, readerOf(args), position)
    let refusal: unknown = sent
    if (!(sent instanceof Refusal)) {
      const from = this.#latestOf(target, key, position)
      refusal = admission.decide(target, sent, from.actor, undefined, position)
      if (refusal === undefined) return this.#invoke(writer, frame, from, argumentsOf(sent), position)
    }
    if (refusal instanceof Refusal) writeRefusedOutcome(writer, refusal.reason, refusal.detail)
    return NO_ACTIONS
  }

  #latestOf(target: ResolvedMethod, key: string, position: CommandPosition): DraftSource {
    const draft = this.drafts.findLast((one) => isOf(one, target, key))
    if (draft !== undefined) return draft
    const stored = this.#host.peek(target, key, position)
    return { actor: stored?.actor, stored }
  }
}

/** A call that has begun and not ended. */
interface Frame extends Pick<Draft, "target" | "key"> {
  readonly caller: Frame | undefined
  readonly depth: number
  readonly invoker: ActorMethodInvoker
}

/** The first failure that no method can handle. An error that `isOwn` has come from the framework's code. */
type Failure =
  | { readonly outcome: Uint8Array }
  | { readonly outcome?: undefined; readonly error: unknown; readonly isOwn: boolean }

/** The outcomes of the running calls, by depth. */
const writers: Array<ByteWriter> = []

/** Returns the reason why a call is not permitted. It never depends on where a key's hash falls. */
function problemOf(caller: Frame, target: ResolvedMethod, key: string): string | undefined {
  if (target.member.workflow !== undefined) return "a transaction starts a workflow with context.send()"
  if (caller.target.member.kind === "query" && target.member.kind !== "query")
    return `${caller.target.member.target} is a query, and can call only queries`
  if (caller.depth >= DEPTH_MAX) return `the calls of a transaction can nest ${DEPTH_MAX} deep`
  for (let frame: Frame | undefined = caller; frame !== undefined; frame = frame.caller) {
    const { member } = frame.target
    if (isOf(frame, target, key))
      return `the actor is already running ${member.name} in this transaction. An actor calls its own methods on \`this\``
    if (member.transaction === "tag" && (tagOf(key) === undefined || tagOf(key) !== tagOf(frame.key)))
      return `${member.target} is a "tag" transaction, so both this key and its own, ${JSON.stringify(frame.key)}, must start with the same {tag}. ${USE_MESSAGE}`
  }
  return undefined
}

function isOf(one: Pick<Draft, "target" | "key">, { definition }: ResolvedMethod, key: string): boolean {
  return one.key === key && one.target.definition === definition
}

/** Returns a function that tells whether an actor has changed since. It reads only the tables that were written to. */
function changeDetectorOf({ definition, member }: ResolvedMethod, actor: object): () => boolean {
  const options = definition.hasTables ? ({ tables: "emptied" } as const) : undefined
  const contentsOf = (): ReadonlyArray<TableSlot["contents"]> =>
    tablesIn(actor).map(([, slot]) => slot.contents)
  const [state, before] = [encodedStateOf(actor, member.form, options), contentsOf()]
  const isSame = ({ tree, buffer }: TableSlot["contents"], i: number): boolean =>
    tree === before[i]?.tree &&
    (buffer === before[i]?.buffer || isDeepStrictEqual(buffer.all, before[i]?.buffer.all))
  return () =>
    state instanceof Buffer && !(hasState(actor, state, member.form, options) && contentsOf().every(isSame))
}

/**
 * Returns a copy of the state that a command has left, if it is data. Work that the command has left behind, as after a
 * forgotten `await`, then cannot change the actor.
 */
function dataOf(
  { definition }: ResolvedMethod,
  actor: object,
  pages: ActorPages | undefined,
): object | Unsupported {
  const { actorClass, values } = definition
  const marks = { largeFields: "all" as const, stateBytes: 0 }
  const problem = checkKeptState(definition, actor, actorClass.prototype, marks, pages)
  const copy = problem instanceof Unsupported ? problem : copyState(actor, values.wire)
  return copy instanceof Unsupported ? copy : actorFromFields(definition, copy.fields)
}

/** Returns an outcome if the call is invalid. */
function encodedArgumentsOf({ definition, key, member, args }: NestedCall): ByteSlice | Uint8Array {
  try {
    checkActorKey(definition.type, key)
    return encodeArgumentsAtReplica(member, args, "call")
  } catch (cause) {
    if (cause instanceof InvalidArgument) return encodeRefusedOutcome("InvalidArgument", cause.detail)
    throw cause
  }
}

function nameOf({ definition, key, member }: NestedCall): string {
  const shown = typeof key === "string" ? JSON.stringify(key.slice(0, ACTOR_KEY_LENGTH_MAX)) : "…"
  return `${definition.type}(${shown}).${member.name}`
}

const ABORTED = "the transaction has failed, and will change nothing"
const USE_MESSAGE = "Reach other actors with a message or a workflow"
const HANDLE_USED_ELSEWHERE = "the result of context.call() can be used only by the method that has made it"
