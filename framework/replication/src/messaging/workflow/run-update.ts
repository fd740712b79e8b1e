import {
  decodeSettled,
  encodeSettled,
  type ExecutionOutput,
  failureOutcome,
  HISTORY_BYTES_MAX,
  isFailedCall,
  type ReadSet,
  RecordedStep,
  type RunProgress,
  runTraceOf,
  stepForEarlierRules,
  type WatchedActor,
  unexecutedOutcome,
  type WorkflowRules,
} from "@lockstep/actor"
import { digest, type GroupName, invariant, type ReplicaId, bareFormOf } from "@lockstep/core"
import { failureOf } from "../../outbox/failure.ts"
import type { Message } from "../../outbox/message.ts"
import type { TransactionalOutbox } from "../../outbox/outbox.ts"
import type { Failure } from "../../outbox/outbox-ports.ts"
import {
  eventsOf,
  hasCancellation,
  type HistoryNote,
  noteEventOf,
  noteOf,
  START_STEP,
  appendEvents,
  encodeEvent,
  type HistoryEvent,
  startEventsOf,
  withDigests,
} from "./history.ts"
import {
  abortEffect,
  applyReport,
  beginEffect,
  type EffectClock,
  type EffectReport,
  type EffectTransition,
  isExhausted,
  type OpenEffect,
  renewEffect,
  wakeEffect,
} from "../../outbox/open-effect.ts"
import type { LiveRun } from "./replay.ts"
import { NONE, orNone, type Run } from "../../outbox/runs.ts"
import { withStableId } from "../../outbox/stable-id.ts"

// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

/** The replica around a run, at one log entry. */
export interface RunSurroundings {
  readonly outbox: TransactionalOutbox
  readonly nowMs: number
  readonly voters: ReadonlyArray<ReplicaId>
  readonly rules: WorkflowRules
  /** The trace context of the command after which conditions are evaluated. */
  readonly commandTrace: string | undefined
  /** Returns the run's actor, or undefined if the actor is frozen. */
  actorOf(run: Run): WatchedActor | undefined
  /** Rebuilds a run's generator, or returns the reason why the code does not match. */
  replay(run: Run): LiveRun | string
  /** Receives the outputs that change no replicated state. */
  report(run: Run, output: ExecutionOutput & { readonly _tag: "Log" | "Threw" }): void
  /** Returns the receiver of a run's progress, unless the run is not sampled or the entry is replayed. */
  tracerOf(run: Run): ((progress: RunProgress) => void) | undefined
}

/** A run that is older than this starts a new chain of hops. */
const NEW_CHAIN_AFTER_MS = 1000
const NO_ROOM = failureOutcome(
  "HistoryLimit",
  `the step was executed, but its result does not fit into the history of ${HISTORY_BYTES_MAX} bytes. Return a reference to the data instead`,
)
/** The history notes an effect's first failures and its last, until it has this size. */
const NOTED_FAILURES_MAX = 20
const NOTED_HISTORY_BYTES_MAX = HISTORY_BYTES_MAX / 4
const NOTED_DETAIL_LENGTH_MAX = 300
/** With its run's token, an effect's id is then as long as a UUID. */
const LABEL_LENGTH = 15
const NO_VALUE = Buffer.from(encodeSettled({ value: undefined }))

/** One change of an open run. Feeds inputs to the generator, records its decisions, and carries them out. */
export class RunUpdate {
  readonly #run: Run
  readonly #live: LiveRun
  readonly #around: RunSurroundings
  readonly #clock: EffectClock
  readonly #effects: EffectList
  /** Work that the generator's decisions have caused. It follows once all of these decisions are recorded. */
  readonly #followUps: Array<() => void> = []
  readonly #events: Array<string> = []
  /** The digests of failed calls, whose arguments new code may have corrected. */
  readonly #digests = new Map<number, string>()
  readonly #isCancelling: boolean
  readonly #trace: ReturnType<RunSurroundings["tracerOf"]>
  /** Set once `onFailure` has suspended the run. The generator has then gone past the history, and gets no more input. */
  #suspension: { readonly reason: string; pending: string } | undefined

  constructor(
    run: Run,
    live: LiveRun,
    around: RunSurroundings,
    { isCancelling }: { readonly isCancelling: boolean },
  ) {
    const { nowMs, voters, rules } = around
    const first = Number.parseInt(run.token.slice(0, 6), 16) % voters.length
    this.#run = run
    this.#live = live
    this.#around = around
    this.#clock = { nowMs, rules, voters: [...voters.slice(first), ...voters.slice(0, first)] }
    this.#effects = new EffectList(run.effects)
    this.#isCancelling = isCancelling
    this.#trace = around.tracerOf(run)
  }

  get isSuspended(): boolean {
    return this.#suspension !== undefined
  }

  /** Whether the generator has received an input. */
  get hasAdvanced(): boolean {
    return this.#events.length > 0 || this.isSuspended
  }

  start(): void {
    const [{ execution }, { startedMs }] = [this.#live, this.#run]
    const outputs = execution.start(startedMs)
    const crash = this.#crashIn(outputs)
    if (crash !== undefined) return this.#suspend(`before its first step, the workflow threw ${crash.reason}`)
    this.#carryOut(outputs)
    for (const event of startEventsOf(execution.rules, startedMs)) this.#record(event)
    const { secret } = this.#live
    if (secret !== undefined) this.#note({ _tag: "Secret", secret })
    const { allow } = this.#live.member
    if (allow !== undefined && execution.rules.rescuesRuns) this.#note({ _tag: "Allow", callers: [...allow] })
  }

  /**
   * Feeds the inputs that a suspended run has kept, and repeats its failed calls. A call that has kept its changes is
   * repeated only if it has suspended the run, and if `isOrdered`.
   */
  resume({ isOrdered }: { readonly isOrdered: boolean }): void {
    const inputs = eventsOf(this.#run.pending)
    const cause = inputs.map(noteOf).find((note) => note?._tag === "Failed")?.step
    const isCancelled = this.#isCancelled
    const mayRepeat = (call: RecordedStep, { outcome }: EndEvent): boolean =>
      call.number === cause
        ? isOrdered || !hasKeptChanges(call, outcome)
        : this.#maySuspend && !call.isCancelled && !hasKeptChanges(call, outcome)
    for (const event of inputs) {
      if (this.isSuspended) this.keep(event)
      else if (event._tag !== "End") this.cancel()
      else {
        const call = this.#failedCallOf(event)
        if (call !== undefined) this.#digests.set(call.number, call.digest)
        if (call !== undefined && !isCancelled && mayRepeat(call, event)) this.#repeatCall(call, event)
        else this.end(event.step, event.outcome, event.atMs)
      }
    }
    this.checkConditions()
  }

  /** Keeps an input of a suspended run for later. */
  keep(input: HistoryEvent): void {
    invariant(this.#suspension !== undefined, "only a suspended run keeps inputs for later")
    this.#suspension.pending += encodeEvent(input)
    if (input._tag === "End") this.#effects.delete(input.step)
  }

  /** Ends a step, unless it has ended. `endedMs` is earlier than the entry if the run has kept the result. */
  end(step: number, result: Uint8Array, endedMs = this.#clock.nowMs): void {
    const [{ execution }, atMs] = [this.#live, this.#clock.nowMs]
    if (this.isSuspended) return this.keep({ _tag: "End", step, atMs, outcome: result })
    const open = execution.open.get(step)
    if (open === undefined || this.#resendForEarlierRules(open, result)) return
    // Parallel steps have all begun while the history was short, so their results need a limit of their own.
    // That limit leaves the compensations some of their room.
    const bytesMax = (execution.isCompensating ? 2 : 1.5) * HISTORY_BYTES_MAX
    const isOver = result.length > NO_ROOM.length && this.#run.history.length > bytesMax
    const outcome = isOver ? NO_ROOM : result
    const input = { _tag: "End", step, atMs, outcome } as const
    const outputs = execution.end(step, outcome, atMs)
    const crash = this.#crashIn(outputs, step)
    if (crash !== undefined) return this.#suspendAt({ ...input, atMs: endedMs }, open, crash)
    this.#effects.delete(step)
    if (endedMs < atMs && execution.rules.rescuesRuns) this.#note({ _tag: "Ended", step }, endedMs)
    this.#record(input)
    this.#trace?.({ ...endOf(open, failureOf(outcome)?.code), cause: this.#around.commandTrace })
    this.#carryOut(outputs)
  }

  /** Ends a call with its reply. */
  reply(step: number, outcome: Uint8Array, reply: Message): void {
    if (this.#callAnsweredBy(step, reply) !== undefined) this.end(step, outcome)
  }

  /** Repeats a call after a passing refusal. One that the code no longer needs ends as cancelled. */
  repeat(step: number, refusal: Message): void {
    const call = this.#callAnsweredBy(step, refusal)
    if (call === undefined) return
    if (call.isCancelled) return this.end(step, unexecutedOutcome("Cancelled", "the step was cancelled"))
    // Further notes would add to the backlog whose end the run waits for.
    const notes = eventsOf(this.#run.history).map(noteOf)
    if (!notes.some((note) => note?._tag === "Failed" && note.step === step))
      this.#note(failedNoteOf(step, failureOf(refusal.args)))
    this.#call(call)
  }

  /** After a restore, a reply may be for a step that had this number before. */
  #callAnsweredBy(step: number, { senderType, senderKey }: Message): RecordedStep | undefined {
    const call = this.#live.execution.open.get(step)
    if (call === undefined || !("member" in call.spec)) return undefined
    const isFromCallee = call.spec.definition.type === senderType && call.spec.key === senderKey
    return isFromCallee || !this.#around.rules.rescuesRuns ? call : undefined
  }

  cancel(): void {
    const { execution } = this.#live
    if (!execution.isCancellable) return
    this.#record({ _tag: "Cancel", atMs: this.#clock.nowMs })
    this.#carryOut(execution.cancel(this.#clock.nowMs))
  }

  report(voter: ReplicaId, report: EffectReport): void {
    const effect = this.#effects.get(report.step)
    if (effect !== undefined) this.#move(effect, applyReport(effect, voter, report, this.#clock))
  }

  /** Ends the sleeps and timeouts that are due, earliest first. One that begins meanwhile waits for the next entry. */
  wake(): void {
    const { execution, deadlines } = this.#live
    const { nowMs } = this.#clock
    const due = [...deadlines]
      .filter(([, dueMs]) => dueMs <= nowMs)
      .toSorted(([a, x], [b, y]) => x - y || a - b)
    const effects = this.#effects.values.filter(({ dueMs }) => dueMs <= nowMs)
    for (const [step] of due) {
      if (this.isSuspended) return
      const isSleep = execution.open.get(step)?.spec.kind === "sleep"
      this.end(
        step,
        isSleep ? NO_VALUE : failureOutcome("TimedOut", "the condition did not come true in time"),
      )
    }
    for (const { step } of effects) {
      const effect = this.#effects.get(step)
      if (effect !== undefined) this.#move(effect, wakeEffect(effect, this.#clock))
    }
  }

  /** Evaluates the conditions that the run waits for. `reads` stays valid only if all are false. */
  checkConditions(reads?: ReadSet): void {
    const waiting = Array.from(this.#live.execution.open.values())
    for (const step of waiting) this.#check(step, reads)
    if (this.hasAdvanced) reads?.invalidate()
  }

  /** Returns the run's new row. */
  finish(): Run {
    for (const work of this.#followUps) work()
    // This comes last, so that a cancellation finds the effect without an attempt.
    if (this.#run.state === "suspended" && !this.isSuspended) this.#renewEffects()
    const { execution, deadlines } = this.#live
    const { ending, open } = execution
    const [run, history] = [
      this.#run,
      appendEvents(withDigests(this.#run.history, this.#digests), this.#events),
    ]
    const effects = orNone(this.#effects.values)
    if (this.#suspension !== undefined) {
      const { pending, reason } = this.#suspension
      const detail = Buffer.from(reason).toString("latin1")
      return {
        ...run,
        history,
        pending,
        state: "suspended",
        detail,
        dueMs: undefined,
        isWatching: false,
        effects,
      }
    }
    if (ending !== undefined) return endedRun({ ...run, history }, ending, this.#around)
    let dueMs = Infinity
    for (const [step, ms] of deadlines)
      if (open.has(step)) dueMs = Math.min(dueMs, ms)
      else deadlines.delete(step)
    for (const effect of effects) dueMs = Math.min(dueMs, effect.dueMs)
    return {
      ...run,
      history,
      pending: "",
      state: execution.isCompensating ? "compensating" : "running",
      detail: "",
      dueMs: dueMs === Infinity ? undefined : dueMs,
      isWatching: execution.conditionCount > 0,
      effects,
    }
  }

  get #maySuspend(): boolean {
    return this.#live.execution.onFailure === "suspend" && this.#around.rules.rescuesRuns
  }

  /** A cancelled run is to be undone, so no failure suspends it. */
  get #isCancelled(): boolean {
    return this.#isCancelling || hasCancellation(this.#run)
  }

  /** Returns the unexpected error for which the run must be suspended, and reports it. */
  #crashIn(outputs: ReadonlyArray<ExecutionOutput>, endedStep = START_STEP): Crash | undefined {
    if (!this.#maySuspend) return undefined
    const crash = outputs.find((output) => output._tag === "Crashed")
    if (crash === undefined || this.#isCancelled) return undefined
    for (const output of outputs.slice(0, outputs.indexOf(crash)))
      if (output._tag === "Log") this.#around.report(this.#run, output)
    // A violation of determinism comes first, with the stack that names its line.
    const threw = outputs.find((output) => output._tag === "Threw")
    // The failure of a step has been reported where it happened.
    if (threw !== undefined || crash.step === undefined)
      this.#around.report(this.#run, threw ?? { _tag: "Threw", error: crash.error })
    const isOfCondition = threw?.reason !== undefined && crash.step === endedStep
    return isOfCondition ? { ...crash, reason: threw.reason } : crash
  }

  #suspend(reason: string): void {
    this.#suspension = { reason, pending: "" }
  }

  /** The history ends before the input, so that corrected code can go on from there. */
  #suspendAt(input: EndEvent, ended: RecordedStep, crash: Crash): void {
    const { kind } = ended.spec
    const [{ step, outcome, atMs }, effect] = [input, this.#effects.get(input.step)]
    const [{ reason }, settled] = [crash, decodeSettled(outcome)]
    const error = "error" in settled && crash.step === step ? settled.error : undefined
    if (error === undefined) this.#suspendAfter(step, crash)
    else if (kind === "until") return this.#suspend(`step ${step}: the condition failed with ${reason}`)
    else if (effect !== undefined && isExhausted(effect))
      return this.#suspend(
        `step ${step}: the effect has used up its attempts, and the last failed with ${reason}`,
      )
    else if (kind === "call" && isFailedCall(outcome)) {
      const kept = hasKeptChanges(ended, outcome)
        ? ". It may have changed its actor, so only `lockstep runs resume` repeats it"
        : ""
      this.#suspend(`step ${step}: the call failed with ${reason}${kept}`)
      this.keep(noteEventOf(failedNoteOf(step, failureOf(outcome)), atMs))
    } else
      this.#suspend(
        `step ${step} failed with ${reason}. This step is not repeated. Deploy code that catches its error, or cancel the run`,
      )
    this.keep(input)
  }

  /** Suspends the run for an error that is not the failure of its last step. */
  #suspendAfter(step: number, { reason, step: failed }: Crash): void {
    if (failed !== undefined && failed !== step)
      return this.#suspend(
        `step ${failed} failed with ${reason}. The workflow has gone on to step ${step} before it threw that error, so step ${failed} cannot be repeated. Cancel the run, then restart it`,
      )
    const problem = `after step ${step}, the workflow threw ${reason}`
    // The generator has ended, so only a replay shows where it waited.
    const before = this.#around.replay({
      ...this.#run,
      history: appendEvents(this.#run.history, this.#events),
    })
    if (typeof before === "string" || !before.execution.isCleanup(step)) return this.#suspend(problem)
    this.#suspend(
      `${problem}. Step ${step} is in a catch or finally block. If the error arose before that block, corrected code will not match the history: cancel the run before you deploy it, and restart the run afterwards`,
    )
    this.keep(noteEventOf({ _tag: "CleanedUp" }, this.#clock.nowMs))
  }

  #failedCallOf({ step, outcome }: EndEvent): RecordedStep | undefined {
    const open = this.#live.execution.open.get(step)
    return open?.spec.kind === "call" && isFailedCall(outcome) ? open : undefined
  }

  #repeatCall(call: RecordedStep, { outcome }: EndEvent): void {
    this.#note(failedNoteOf(call.number, failureOf(outcome)))
    this.#call(call)
  }

  /** Returns true if the receiver has refused the form of a call. The call is then sent in the form that it reads. */
  #resendForEarlierRules(step: RecordedStep, outcome: Uint8Array): boolean {
    const { spec } = step
    const args = "member" in spec ? stepForEarlierRules(spec.member, spec.args, outcome) : undefined
    if (args === undefined) return false
    if (!step.isCancelled) return this.#send(step, "request", args)
    this.end(step.number, unexecutedOutcome("Cancelled", "the step was cancelled"))
    return true
  }

  #renewEffects(): void {
    for (const effect of this.#effects.values.filter(isExhausted)) {
      const spec = this.#live.execution.open.get(effect.step)?.spec
      if (spec?.kind === "effect") this.#effects.set(renewEffect(effect, spec.policy, this.#clock))
    }
  }

  #carryOut(outputs: ReadonlyArray<ExecutionOutput>): void {
    for (const output of outputs)
      if (output._tag === "Begin") this.#begin(output.step, output.isUndo)
      else if (output._tag === "Abort") this.#abort(output.step)
      else if (output._tag === "UndoFailed") this.#buryCompensation(output)
      else if (output._tag !== "Crashed") this.#around.report(this.#run, output)
  }

  #begin(step: RecordedStep, isUndo: boolean): void {
    const { spec, number, target } = step
    const { nowMs } = this.#clock
    const timeoutMs = spec.kind === "until" ? spec.timeoutMs : undefined
    const dueMs =
      spec.kind === "sleep" ? spec.dueMsAt(nowMs) : timeoutMs === undefined ? undefined : nowMs + timeoutMs
    this.#record({ _tag: "Begin", kind: spec.kind, target, digest: step.digest, isUndo, dueMs })
    this.#trace?.({ _tag: "Began", step: number })
    if (spec.kind !== "sleep" && spec.kind !== "until") this.#label(step)
    if (dueMs !== undefined) this.#live.deadlines.set(number, dueMs)
    if (spec.kind === "until") this.#followUps.push(() => this.#check(step))
    else if (spec.kind === "effect") this.#effects.set(beginEffect(number, spec.policy, this.#clock))
    else this.#call(step)
  }

  /**
   * Concurrent generators may begin their steps in another order after a restore, so ids derive from their places.
   * New code may move the places. The history therefore records each label, and none is used twice.
   */
  #label(step: RecordedStep): void {
    const { execution, labels } = this.#live
    if (!execution.isOrderOpen || !execution.rules.rescuesRuns || !this.#around.rules.rescuesRuns) return
    const label = digest(step.place).slice(0, LABEL_LENGTH)
    if (labels.has(label)) return
    labels.add((step.label = label))
    this.#record(noteEventOf({ _tag: "Label", label }, this.#clock.nowMs))
  }

  #call(step: RecordedStep): void {
    const { spec, number } = step
    if (!("member" in spec) || (spec.refusal === undefined && this.#send(step, "request"))) return
    const problem = `${spec.definition.type} is neither in this group nor in a linked one. Add both groups to \`links\` in the manifest, and run \`lockstep apply\``
    this.#followUps.push(() => this.end(number, spec.refusal ?? unexecutedOutcome("Unlinked", problem)))
  }

  #abort(step: RecordedStep): void {
    const { number } = step
    this.#record({ _tag: "Abort", step: number })
    if (step.spec.kind === "sleep" || step.spec.kind === "until") this.#trace?.(endOf(step, "Cancelled"))
    if (step.spec.kind === "child") this.#send(step, "cancel")
    this.#followUps.push(() => {
      const effect = this.#effects.get(number)
      if (effect !== undefined) this.#move(effect, abortEffect(effect))
    })
  }

  #check(step: RecordedStep, reads?: ReadSet): void {
    const { execution } = this.#live
    if (step.spec.kind !== "until" || this.isSuspended || !execution.open.has(step.number)) return
    const actor = this.#around.actorOf(this.#run)
    const outcome = actor && execution.check(step, actor, this.#clock.nowMs, reads)
    if (outcome !== undefined) this.end(step.number, outcome)
  }

  #move({ step }: OpenEffect, next: EffectTransition): void {
    if (next instanceof Uint8Array) return this.end(step, next)
    if (!("failure" in next)) return this.#effects.set(next)
    this.#effects.set(next.next)
    if (isNoted(next.next) && this.#live.execution.rules.rescuesRuns)
      this.#note(failedNoteOf(step, next.failure))
    if (isExhausted(next.next) && !this.isSuspended) this.end(step, next.outcome)
  }

  /** Returns false if the step's actor cannot be reached. */
  #send(step: RecordedStep, kind: "request" | "cancel", args?: Uint8Array): boolean {
    const sent = this.#messageOf(step, args)
    if (sent?.group === undefined) return false
    const { group, message } = sent
    const own = { token: this.#run.token, step: step.number }
    const isIdentified = kind === "request" && this.#around.rules.rescuesRuns
    this.#around.outbox.router.route(group, {
      ...(isIdentified ? withStableId(message, `${own.token}-${step.label ?? step.number}`) : message),
      kind,
      step: own,
      ...(kind === "cancel" && { args: NO_ARGUMENTS, hops: 0 }),
    })
    return true
  }

  /** `group` is undefined if the actor cannot be reached. */
  #messageOf(
    { spec, number }: RecordedStep,
    replaced?: Uint8Array,
  ): { readonly group: GroupName | undefined; readonly message: Message } | undefined {
    if (!("member" in spec)) return undefined
    const { definition, member, key } = spec
    const { routes } = this.#around.outbox
    const group = routes.groupOf(definition)
    const sent = replaced ?? spec.args
    const args = group === routes.own || definition.values.isDeclared ? sent : bareFormOf(sent)
    const trace = this.#around.outbox.rules.tracesCauses ? runTraceOf(this.#run, number) : this.#run.trace
    return {
      group,
      message: { ...this.#message, type: definition.type, key, member: member.name, args, trace },
    }
  }

  /** A message from the run to itself. */
  get #message(): Message {
    const { type, key, member, trace, hops, startedMs } = this.#run
    const isOld = this.#clock.nowMs - startedMs >= NEW_CHAIN_AFTER_MS
    const sender = { senderType: type, senderKey: key, trace, hops: isOld ? 0 : hops }
    return { kind: "message", ...sender, type, key, member, args: NO_ARGUMENTS, missed: 0 }
  }

  /** An operator can retry the dead letter of a single call. That of any other compensation only reports it. */
  #buryCompensation({ compensation, outcome }: ExecutionOutput & { readonly _tag: "UndoFailed" }): void {
    const { outbox } = this.#around
    const { token, member } = this.#run
    const call = compensation instanceof RecordedStep ? this.#retryOf(compensation) : undefined
    const message = call?.message ?? {
      ...this.#message,
      member: `${member}: undo of ${compensation.description}`,
    }
    const failure = failureOf(outcome) ?? { code: "", detail: "" }
    outbox.router.buryUnsent(call?.group ?? outbox.address.group, message, { token, failure })
  }

  /** Under earlier rules, a call to a group without a link is not kept for a retry. */
  #retryOf(step: RecordedStep): { readonly group: string; readonly message: Message } | undefined {
    const [call, { spec }] = [this.#messageOf(step), step]
    if (call === undefined || !("member" in spec)) return undefined
    const group =
      call.group ?? (this.#around.rules.rescuesRuns ? (spec.definition.group ?? ANY_GROUP) : undefined)
    return group === undefined ? undefined : { group, message: call.message }
  }

  /** Notes never take the room of results. */
  #note(note: HistoryNote, atMs = this.#clock.nowMs): void {
    if (this.#run.history.length < NOTED_HISTORY_BYTES_MAX) this.#record(noteEventOf(note, atMs))
  }

  #record(event: HistoryEvent): void {
    this.#events.push(encodeEvent(event))
  }
}

const NO_ARGUMENTS = new Uint8Array()
/** No group has this name, so a retry looks for the class in all linked groups. */
const ANY_GROUP = "*"

type EndEvent = HistoryEvent & { readonly _tag: "End" }
type Crash = ExecutionOutput & { readonly _tag: "Crashed" }

function endOf(
  { number, spec, target, isUndo, startedMs }: RecordedStep,
  error: string | undefined,
): RunProgress & { readonly _tag: "StepEnded" } {
  return { _tag: "StepEnded", step: { number, kind: spec.kind, target, isUndo, startedMs, error } }
}

function hasKeptChanges({ spec }: RecordedStep, outcome: Uint8Array): boolean {
  if ("member" in spec && spec.member.kind === "query") return false
  const settled = decodeSettled(outcome)
  return !("error" in settled) || settled.error.tookEffect !== "no"
}

function isNoted(effect: OpenEffect): boolean {
  return effect.failures <= NOTED_FAILURES_MAX || isExhausted(effect)
}

function failedNoteOf(step: number, { code = "", detail = "" }: Partial<Failure> = {}): HistoryNote {
  return { _tag: "Failed", step, code, detail: detail.slice(0, NOTED_DETAIL_LENGTH_MAX).toWellFormed() }
}

/** A copy of a run's effects, in the order of their steps. For thousands, it is far cheaper to make than a map. */
class EffectList {
  readonly values: Array<OpenEffect>

  constructor(effects: ReadonlyArray<OpenEffect>) {
    this.values = effects.slice()
  }

  get(step: number): OpenEffect | undefined {
    const effect = this.values[this.#indexOf(step)]
    return effect?.step === step ? effect : undefined
  }

  set(effect: OpenEffect): void {
    this.values.splice(this.#indexOf(effect.step), this.get(effect.step) === undefined ? 0 : 1, effect)
  }

  delete(step: number): void {
    if (this.get(step) !== undefined) this.values.splice(this.#indexOf(step), 1)
  }

  /** Returns the index of the first effect that is not before the step. */
  #indexOf(step: number): number {
    let [low, high] = [0, this.values.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((this.values[middle]?.step ?? step) < step) low = middle + 1
      else high = middle
    }
    return low
  }
}

/** Returns a suspended run in which an attempt of an effect has failed. Any other transition waits for the code. */
export function withFailure(run: Run, transition: EffectTransition, nowMs: number): Run {
  if (!("failure" in transition)) return run
  const { next, failure } = transition
  const hasNote = isNoted(next) && run.history.length < NOTED_HISTORY_BYTES_MAX
  const note = hasNote ? encodeEvent(noteEventOf(failedNoteOf(next.step, failure), nowMs)) : ""
  const effects = run.effects.map((one) => (one.step === next.step ? next : one))
  return { ...run, history: run.history + note, effects }
}

/** Returns the row of a run that has ended. Only operators still need its arguments. */
export function endedRun(
  run: Run,
  ending: { readonly state: Run["state"]; readonly outcome: Uint8Array },
  { nowMs, rules }: Pick<RunSurroundings, "nowMs" | "rules">,
): Run {
  const detail = Buffer.from(ending.outcome).toString("latin1")
  return {
    ...run,
    args: rules.rescuesRuns ? run.args : "",
    pending: "",
    state: ending.state,
    detail,
    dueMs: nowMs,
    isWatching: false,
    effects: NONE,
  }
}
