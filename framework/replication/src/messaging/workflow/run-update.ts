import {
  encodeSettled,
  type ExecutionOutput,
  failureOutcome,
  HISTORY_BYTES_MAX,
  RecordedStep,
  unexecutedOutcome,
  type WorkflowRules,
} from "@lockstep/actor"
import type { GroupName, ReplicaId } from "@lockstep/core"
import { failureOf } from "../../outbox/failure.ts"
import type { Message } from "../../outbox/message.ts"
import type { TransactionalOutbox } from "../../outbox/outbox.ts"
import { appendEvents, argumentsDigestOf, encodeEvent, type HistoryEvent, startEventsOf } from "./history.ts"
import {
  abortEffect,
  applyReport,
  beginEffect,
  type EffectClock,
  type EffectReport,
  type EffectTransition,
  type OpenEffect,
  wakeEffect,
} from "../../outbox/open-effect.ts"
import type { LiveRun } from "./replay.ts"
import { NONE, orNone, type Run } from "../../outbox/runs.ts"

// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

/** The replica around a run, at one log entry. */
export interface RunSurroundings {
  readonly outbox: TransactionalOutbox
  readonly nowMs: number
  readonly voters: ReadonlyArray<ReplicaId>
  readonly rules: WorkflowRules
  /** Returns a copy of the run's actor, or undefined if the actor is frozen. */
  actorOf(run: Run): object | undefined
  /** Receives the outputs that change no replicated state. */
  report(run: Run, output: ExecutionOutput & { readonly _tag: "Log" | "Threw" }): void
}

/** A run that is older than this starts a new chain of hops. */
const NEW_CHAIN_AFTER_MS = 1000
const NO_ROOM = failureOutcome(
  "HistoryLimit",
  `the step was executed, but its result does not fit into the history of ${HISTORY_BYTES_MAX} bytes. Return a reference to the data instead`,
)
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

  constructor(run: Run, live: LiveRun, around: RunSurroundings) {
    const { nowMs, voters, rules } = around
    const first = Number.parseInt(run.token.slice(0, 6), 16) % voters.length
    this.#run = run
    this.#live = live
    this.#around = around
    this.#clock = { nowMs, rules, voters: [...voters.slice(first), ...voters.slice(0, first)] }
    this.#effects = new EffectList(run.effects)
  }

  start(): void {
    const [{ execution }, { startedMs }] = [this.#live, this.#run]
    this.#carryOut(execution.start(startedMs))
    for (const event of startEventsOf(execution.rules, startedMs)) this.#record(event)
  }

  /** Ends a step, unless it has ended. */
  end(step: number, result: Uint8Array): void {
    const { execution } = this.#live
    if (!execution.open.has(step)) return
    // Parallel steps have all begun while the history was short, so their results need a limit of their own.
    // That limit leaves the compensations some of their room.
    const bytesMax = (execution.isCompensating ? 2 : 1.5) * HISTORY_BYTES_MAX
    const isOver = result.length > NO_ROOM.length && this.#run.history.length > bytesMax
    const outcome = isOver ? NO_ROOM : result
    this.#effects.delete(step)
    this.#record({ _tag: "End", step, atMs: this.#clock.nowMs, outcome })
    this.#carryOut(execution.end(step, outcome, this.#clock.nowMs))
  }

  /** Ends a call with its reply. */
  reply(step: number, outcome: Uint8Array): void {
    const spec = this.#live.execution.open.get(step)?.spec
    if (spec !== undefined && "member" in spec) this.end(step, outcome)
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

  /** Evaluates the conditions that the run waits for. */
  checkConditions(): void {
    const waiting = Array.from(this.#live.execution.open.values())
    for (const step of waiting) this.#check(step)
  }

  /** Returns the run's new row. */
  finish(): Run {
    for (const work of this.#followUps) work()
    const { execution, deadlines } = this.#live
    const { ending, open } = execution
    const [run, history] = [this.#run, appendEvents(this.#run.history, this.#events)]
    if (ending !== undefined) return endedRun({ ...run, history }, ending, this.#clock.nowMs)
    const effects = orNone(this.#effects.values)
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
    this.#record({ _tag: "Begin", kind: spec.kind, target, digest: argumentsDigestOf(step), isUndo, dueMs })
    if (dueMs !== undefined) this.#live.deadlines.set(number, dueMs)
    if (spec.kind === "until") this.#followUps.push(() => this.#check(step))
    else if (spec.kind === "effect") this.#effects.set(beginEffect(number, spec.policy, this.#clock))
    else if ("member" in spec && !this.#send(step, "request")) {
      const problem = `${spec.definition.type} is neither in this group nor in a linked one. Add both groups to \`links\` in the manifest, and run \`lockstep apply\``
      this.#followUps.push(() => this.end(number, unexecutedOutcome("Unlinked", problem)))
    }
  }

  #abort(step: RecordedStep): void {
    const { number } = step
    this.#record({ _tag: "Abort", step: number })
    if (step.spec.kind === "child") this.#send(step, "cancel")
    this.#followUps.push(() => {
      const effect = this.#effects.get(number)
      if (effect !== undefined) this.#move(effect, abortEffect(effect))
    })
  }

  #check(step: RecordedStep): void {
    const { execution } = this.#live
    if (step.spec.kind !== "until" || !execution.open.has(step.number)) return
    const actor = this.#around.actorOf(this.#run)
    const outcome = actor && execution.check(step, actor, this.#clock.nowMs)
    if (outcome !== undefined) this.end(step.number, outcome)
  }

  #move({ step }: OpenEffect, next: EffectTransition): void {
    if (next instanceof Uint8Array) this.end(step, next)
    else this.#effects.set(next)
  }

  /** Returns false if the step's actor cannot be reached. */
  #send(step: RecordedStep, kind: "request" | "cancel"): boolean {
    const sent = this.#messageOf(step)
    if (sent === undefined) return false
    const { group, message } = sent
    const own = { token: this.#run.token, step: step.number }
    this.#around.outbox.post(group, {
      ...message,
      kind,
      step: own,
      ...(kind === "cancel" && { args: NO_ARGUMENTS, hops: 0 }),
    })
    return true
  }

  #messageOf({ spec }: RecordedStep): { readonly group: GroupName; readonly message: Message } | undefined {
    if (!("member" in spec)) return undefined
    const { definition, member, key, args } = spec
    const group = this.#around.outbox.routes.groupOf(definition)
    return (
      group && { group, message: { ...this.#message, type: definition.type, key, member: member.name, args } }
    )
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
    const call = compensation instanceof RecordedStep ? this.#messageOf(compensation) : undefined
    const message = call?.message ?? {
      ...this.#message,
      member: `${member}: undo of ${compensation.description}`,
    }
    const failure = failureOf(outcome) ?? { code: "", detail: "" }
    outbox.buryUnsent(call?.group ?? outbox.address.group, message, { token, failure })
  }

  #record(event: HistoryEvent): void {
    this.#events.push(encodeEvent(event))
  }
}

const NO_ARGUMENTS = new Uint8Array()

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

/** Returns the row of a run that has ended. It no longer needs its arguments. */
export function endedRun(
  run: Run,
  ending: { readonly state: Run["state"]; readonly outcome: Uint8Array },
  nowMs: number,
): Run {
  const detail = Buffer.from(ending.outcome).toString("latin1")
  return {
    ...run,
    args: "",
    pending: "",
    state: ending.state,
    detail,
    dueMs: nowMs,
    isWatching: false,
    effects: NONE,
  }
}
