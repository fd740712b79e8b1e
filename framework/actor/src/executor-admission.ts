import {
  ByteReader,
  isOutdatedClient,
  OUTDATED_CLIENT,
  type RefusalReason,
  sliceOf,
  Unsupported,
} from "@lockstep/core"
import { NO_ACTIONS } from "./action-context.ts"
import type { ActorDefinition, ActorMethod } from "./actor-class.ts"
import type { RecordingView } from "./recording-view.ts"
import { ActorPages } from "./actor-pages.ts"
import { StagedPages } from "./staged-pages.ts"
import { type ActorKeys, isKeptOverBacklog, Refusal } from "./admission.ts"
import type { ActorToExecute, CommandToExecute, ExecutionRequest } from "./execution.ts"
import type { Job, JobActor } from "./executor-job.ts"
import { argumentsOf, idempotencyKeyIn, type IdempotentCall } from "./idempotency.ts"
import { answerKeysCall, KEYS_METHOD } from "./key-listing.ts"
import { keyRetentionAt, type LoadedActor } from "./loaded-actor.ts"
import { outlet } from "./logger.ts"
import type { Action } from "./messaging.ts"
import { findMethod } from "./method-lookup.ts"
import { answerOperatorCall, STATE_METHOD } from "./operator-call.ts"
import { FrozenActor } from "./row.ts"
import type { RestoreActor } from "./savepoints.ts"

/** A command that passed validation. */
export interface AdmittedCommand {
  readonly command: CommandToExecute
  readonly member: ActorMethod
  readonly loaded: LoadedActor
  readonly args: Array<unknown>
  /** The call's idempotency key and related data. Undefined if the call has no idempotency key. */
  readonly keyed: IdempotentCall | undefined
  /** Restores the actor's state from before this command. Set only if the command may have to be undone. */
  readonly restore: RestoreActor | undefined
  /** Set if the command runs on a recording view, which takes the place of a copy. */
  readonly recording?: RecordingView
}

/**
 * Checks whether a command may run, and prepares the command's arguments. If the command is refused, or
 * repeats an earlier call with the same idempotency key, writes the refusal or the cached outcome and
 * returns undefined.
 */
export function admitCommand(job: Job, index: number, actor: JobActor): AdmittedCommand | undefined {
  const { execution, outcomes } = job
  const { options, admission } = job.parts
  const { callers } = options
  const loaded = actor._tag === "Loaded" ? actor : undefined
  const command = execution.commands[index] as CommandToExecute // the caller checked the index
  const refuse = (reason: RefusalReason, detail: string): undefined => {
    outcomes.refused(reason, detail)
  }
  const { message } = command
  const target = execution.actors[command.actor] as ActorToExecute // the caller checked the index
  const { type, key } = target
  const { ownership, client: caller } = execution
  if (message === undefined && isOutdatedClient(caller)) return refuse("InvalidArgument", OUTDATED_CLIENT)
  const definition = options.definitions.get(type)
  const screened = admission.screen({
    type,
    key,
    member: command.member,
    caller,
    message,
    definition,
    isStored: loaded?.row !== undefined,
    // A command that runs again within its batch has been counted.
    throttle: index < job.next - 1 ? undefined : options.throttle,
    ownership,
    gate: actor._tag === "Quarantined" ? actor.gate : options.gate,
  })
  const keysOf = (keyed: ActorDefinition): ActorKeys => {
    const pages = loaded?.pages ?? new ActorPages(new StagedPages(job.pageSource), type, key)
    return {
      answers: loaded === undefined || loaded.instance instanceof FrozenActor ? target.row : loaded.answers,
      retention: keyRetentionAt(options, execution, keyed, pages),
    }
  }
  if (screened !== undefined) {
    const member = definition && findMethod(definition, command.member, message)
    const method = definition && member && { definition, member }
    const [args, origin] = [sliceOf(command.args), { caller, message }]
    const answer =
      method && admission.answerRefused(screened, method, args, origin, () => keysOf(method.definition))
    return writeAnswer(job, index, loaded, answer ?? screened)
  }
  if (loaded === undefined || definition === undefined)
    return refuse("UnknownActor", `this group hosts no ${type}/${command.member}`)
  if (command.member === KEYS_METHOD.name && message === undefined && execution.keysOf) {
    const call = { args: new ByteReader(command.args), client: execution.client, callers, ownership }
    const keysIn = execution.keysOf(definition.type)
    const page = answerKeysCall(definition, call, (bucket) => job.pageSource.reading(() => keysIn(bucket)))
    if ("reason" in page) return refuse(page.reason, page.detail)
    outcomes.returned(page)
    return undefined
  }
  if (command.member === STATE_METHOD.name && message === undefined) {
    answerOperator(job, index, loaded)
    return undefined
  }
  const member = findMethod(definition, command.member, message)
  if (member === undefined) return refuse("UnknownMethod", `this group hosts no ${type}/${command.member}`)
  const method = { definition, member }
  const backlog = execution.overloads?.get(definition.type)
  const recurringTimers = backlog === undefined ? undefined : execution.recurringTimersOf?.(loaded.target)
  const origin = { caller, message, backlog, recurringTimers }
  const sent = admission.read(method, new ByteReader(command.args), origin)
  if (sent instanceof Refusal) return refuse(sent.reason, sent.detail)
  const keyed = Array.isArray(sent) ? undefined : sent
  const answer = admission.decide(method, sent, loaded.instance, keyed && keysOf(definition), origin)
  if (answer !== undefined) return writeAnswer(job, index, loaded, answer)
  const args = argumentsOf(sent)
  const recorded = recordingFor(job, loaded, member)
  if (recorded !== undefined) return { command, member, loaded, args, keyed, ...recorded }
  const restore = savepointFor(job, loaded, member, backlog)
  if (restore instanceof Unsupported) return refuse("StateUnsupported", restore.message)
  return { command, member, loaded, args, keyed, restore }
}

/** Writes a refusal, or the outcome that the command's idempotency key has led to. */
function writeAnswer(
  { execution, outcomes }: Job,
  index: number,
  loaded: LoadedActor | undefined,
  answer: Refusal | Uint8Array,
): undefined {
  if (answer instanceof Refusal) {
    outcomes.refused(answer.reason, answer.detail)
    return
  }
  const { args } = execution.commands[index] as CommandToExecute // the caller checked the index
  outcomes.repeated(answer)
  // The outcome of an earlier batch stands even if this one is undone.
  if (loaded?.isWritten !== true || !loaded.hasAnsweredInBatch(idempotencyKeyIn(args))) outcomes.keep(index)
}

function answerOperator(job: Job, index: number, loaded: LoadedActor): void {
  const { execution, outcomes } = job
  const { definition, target } = loaded
  const { callers, state, observer } = job.parts.options
  const { args } = execution.commands[index] as CommandToExecute // the caller checked the index
  const exists = state !== undefined || loaded.row !== undefined || loaded.isWritten
  const call = { args: new ByteReader(args), client: execution.client, callers, form: loaded.form }
  if (definition.hasTables) loaded.pages.bind(loaded.instance)
  const answer = answerOperatorCall(definition, call, () => (exists ? loaded.instance : undefined))
  if (answer instanceof Refusal) return outcomes.refused(answer.reason, answer.detail)
  const { result, write } = answer
  const refusal = write && execution.refusalOf?.({ type: target.type, key: target.key }, NO_ACTIONS)
  if (refusal !== undefined) return outcomes.refused(refusal.reason, refusal.detail)
  outcomes.returned(result)
  if (write === undefined) return
  loaded.overwrite(write.actor)
  job.keep(index, NO_ACTIONS)
  outlet.report(() => observer?.written?.({ type: definition.type, key: target.key }, write))
}

/** Begins a recording view if a command would otherwise copy a large actor. Views must not reach asynchronous code. */
function recordingFor(
  { parts }: Job,
  loaded: LoadedActor,
  member: ActorMethod,
): ReturnType<LoadedActor["beginRecording"]> {
  if (loaded.largeFields === undefined || loaded.definition.onError !== "rollback") return undefined
  const isSynchronous = !member.isAsynchronous && !parts.returningPromises.has(member)
  return member.kind === "command" && isSynchronous && !parts.undone.has(member)
    ? loaded.beginRecording()
    : undefined
}

/** Takes a savepoint if the call may have to be undone. */
function savepointFor(
  { parts: { undone }, savepoints }: Job,
  loaded: LoadedActor,
  member: ActorMethod,
  backlog: string | undefined,
): RestoreActor | Unsupported | undefined {
  const { definition } = loaded
  const mayRollBack =
    (definition.onError === "rollback" || backlog !== undefined) && member.kind === "command"
  if (mayRollBack || (undone.size > 0 && undone.has(member))) return loaded.takeSavepoint(savepoints)
  // An overflow must not undo an asynchronous command, which is too likely to have done I/O for a repetition.
  return loaded.firstAsync === undefined ? undefined : savepoints.takeIfCheap(definition, loaded.instance)
}

/** Returns the refusal of a command that has run in spite of a full backlog, unless it may keep its changes. */
export function backlogRefusalAfter(
  execution: ExecutionRequest,
  target: ActorToExecute,
  actions: ReadonlyArray<Action>,
): Refusal | undefined {
  const backlog = execution.overloads?.get(target.type)
  if (backlog === undefined || isKeptOverBacklog(actions, execution.recurringTimersOf?.(target)))
    return undefined
  return new Refusal("Backlogged", backlog)
}
