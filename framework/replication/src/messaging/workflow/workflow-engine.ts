import {
  accessDenialReason,
  type ActorTable,
  type CallerIdentityMode,
  type Action,
  type CommandObserver,
  copyOfActor,
  decodeSettled,
  failureOutcome,
  formatRunId,
  hasWorkflows,
  isPassingRefusal,
  isSampled,
  limitOutcome,
  methodUnder,
  outlet,
  parseRunId,
  ReadSet,
  RUN_CANCEL_METHOD,
  RUN_STATUS_METHOD,
  type RunStatus,
  runTraceOf,
  type StartAction,
  type WatchedActor,
  type WorkflowRules,
  workflowRulesOf,
  type CallGate,
  outcomeForParents,
} from "@lockstep/actor"
import {
  type ByteReader,
  type ByteWriter,
  callerNameOfClientId,
  copyString,
  decodeFrom,
  type GroupName,
  type ReplicaId,
  Unsupported,
  writeRefusedOutcome,
  writeReturnedOutcome,
  unlessMalformed,
  invariant,
  withoutErrorMark,
  LEGACY_FORM,
  NO_VALUES,
  hasWireTags,
  type ValueForm,
} from "@lockstep/core"
import {
  isLooping,
  isSameStep,
  markedOutcomeOf,
  type Message,
  type StepAddress,
} from "../../outbox/message.ts"
import { failureOf } from "../../outbox/failure.ts"
import { type Delivery, senderStepOf } from "../../outbox/inbox.ts"
import type { ActionOrigin, RunAction, WorkflowHooks } from "../../outbox/outbox-ports.ts"
import type { TransactionalOutbox } from "../../outbox/outbox.ts"
import { CHILD_NOTE, encodeEvent, eventsOf, type HistoryEvent, noteOf, rulesOfHistory } from "./history.ts"
import { applyReport, type EffectReport } from "../../outbox/open-effect.ts"
import { PROBE_METHOD, probesOf, REPLY_LOST } from "./probe.ts"
import { type LiveRun, replayRun, type WorkflowCode } from "./replay.ts"
import { restartObstacleOf, successorOf } from "./restart.ts"
import { runStatusOf, stepsOf } from "./run-status.ts"
import { endedRun, type RunSurroundings, RunUpdate, withFailure } from "./run-update.ts"
import { WaitingRuns } from "./waiting-runs.ts"
import { awaitsRescue, isOpen, NONE, orNone, retainedRunBytesOf, type Run } from "../../outbox/runs.ts"

// Replicas store the texts in this file, and vote on them. Change these texts only with `SEMANTICS_VERSION`.

interface WorkflowEngineOptions extends WorkflowCode {
  readonly outbox: TransactionalOutbox
  readonly actors: Pick<ActorTable, "find" | "actorOf" | "report">
  /** Begins each change of a run, and returns the reason if its code may not run. Default: it always may. */
  readonly gate?: CallGate & { readonly mayRefuse: boolean; omit(count: number): void }
  readonly callers?: CallerIdentityMode | undefined
  /** `"checked"` replays a short history before every input, so that development finds a workflow that cannot replay. It omits no condition. */
  readonly determinism: "guarded" | "checked"
  voters(): ReadonlyArray<ReplicaId>
}

/** The log entry at which runs advance. `observer` is undefined while it is replayed. */
interface WorkflowEntry {
  readonly seq: number
  readonly nowMs: number
  readonly semantics: number
  readonly observer: CommandObserver | undefined
}

interface Advance {
  readonly change?: (update: RunUpdate) => void
  /** The input that `change` feeds to the generator. A suspended run keeps it instead. */
  readonly input?: HistoryEvent | undefined
  readonly around?: RunSurroundings | undefined
  /** Whether an operator has asked for the run to resume. */
  readonly isOrdered?: boolean
}

/** The number of generators that stay in memory. Any other is rebuilt from its history. */
const LIVE_RUNS_MAX = 2000
const CHECKED_HISTORY_BYTES_MAX = 4096
/** A run that the code does not match tries again after this long, and whenever its status is read. */
const RESUME_INTERVAL_MS = 60_000
/** A call is repeated this long after a passing refusal. */
const REPEAT_INTERVAL_MS = 5000
/** One entry reviews at most this many runs, and stops once their arguments and histories have this size. */
const REVIEWED_RUNS_MAX = 200
const REVIEWED_BYTES_MAX = 256 * 1024

/** Advances the runs of one state machine partition. Everything that it changes is in the outbox's rows. */
export class WorkflowEngine implements WorkflowHooks {
  readonly #options: WorkflowEngineOptions
  readonly #outbox: TransactionalOutbox
  /** Least recently used first. Replicas may hold different ones, because a replay rebuilds the same generator. */
  readonly #live = new Map<string, LiveRun>()
  readonly #waiting: WaitingRuns
  #entry: WorkflowEntry = { seq: 0, nowMs: 0, semantics: 0, observer: undefined }

  constructor(options: WorkflowEngineOptions) {
    this.#options = options
    this.#outbox = options.outbox
    this.#waiting = new WaitingRuns(options.outbox.runs)
    options.outbox.workflows = this
  }

  /** Starts an entry, wakes the runs that are due, and goes on with the review of a new deployment. */
  begin(entry: WorkflowEntry): void {
    const { runs, review, settings, policy } = this.#outbox
    invariant(entry.seq >= this.#entry.seq, "runs advance in the order of the log")
    if (entry.semantics !== this.#entry.semantics) {
      // Replays and conditions depend on the entry's rules.
      this.#live.clear()
      this.#waiting.clear()
    }
    this.#entry = entry
    if (runs.size === 0) return
    const backlogBytes = this.#outbox.rules.boundsHeap ? settings.limits.partitionBacklogBytes : Infinity
    runs.forget(entry.nowMs, settings.limits.perEntry, retainedRunBytesOf(backlogBytes))
    if (policy.isStopped) return
    for (const token of runs.takeDue(entry.nowMs, settings.limits.perEntry))
      this.#update(token, (update) => {
        // A corrected condition must not time out before the review has reached its run.
        if (review.isDue) update.checkConditions()
        update.wake()
      })
    if (review.isDue) this.#review()
  }

  afterCommand(origin: ActionOrigin, actions: ReadonlyArray<Action>): void {
    if (this.#outbox.runs.hasOpen(origin)) this.#checkConditions(origin)
    for (const action of actions) if (action._tag === "Start") this.#start(origin, action)
  }

  adopt({ message }: Delivery, outcome: Uint8Array, parent: StepAddress): boolean {
    const member = this.#options.definitions.get(message.type)?.members.get(message.member)
    const started = member?.workflow && decodeSettled(outcome)
    if (started === undefined || "error" in started) return false
    // With an idempotency key, or after a restore of the parent, the run may be an earlier one.
    const run = this.#outbox.runs.get(parseRunId(started.value)?.token ?? "")
    if (run === undefined)
      this.#outbox.router.reply(
        parent,
        message,
        failureOutcome("UnknownRun", "the child run has been forgotten"),
      )
    else if (!(this.#outbox.rules.hasStableIds && run.parents.some((one) => isSameStep(one, parent))))
      this.#store({ ...run, parents: [...run.parents, parent] })
    return true
  }

  /** Handles a step's reply, and the cancellation or probe of a child run. Returns false for any other message. */
  handle(delivery: Delivery): boolean {
    const { message } = delivery
    const { kind, step: address } = message
    const isProbe = message.member === PROBE_METHOD && this.#outbox.rules.hasProbes
    if (isProbe && kind === "request") return this.#childOf(delivery) !== undefined
    if (kind === "cancel") this.#cancelChild(delivery)
    if (kind !== "reply" || address === undefined) return kind === "cancel"
    const { token, step } = address
    if (isProbe && keepsResult(this.#outbox.runs.get(token), step)) return true
    const rules = workflowRulesOf(this.#entry.semantics)
    const outcome = isProbe ? REPLY_LOST : rules.marksErrors ? markedOutcomeOf(message) : message.args
    const input = { _tag: "End", step, atMs: this.#entry.nowMs, outcome } as const
    const run = this.#outbox.runs.get(token)
    if (run === undefined || !this.#isOutcomeFor(run, outcome)) return true
    if (this.#mayOutlast(run, message, outcome)) this.#repeatLater(run, step, delivery)
    else this.#update(token, (update) => update.reply(step, outcome, message), input)
    return true
  }

  /** Runs that start each other without end would fill the backlog for good, so a refusal ends such a chain. */
  #mayOutlast(run: Run, reply: Message, outcome: Uint8Array): boolean {
    if (!this.#outbox.rules.outlastsRefusals || !isPassingRefusal(outcome)) return false
    return !isLooping({ ...reply, hops: run.hops })
  }

  /** A timer brings the refusal back, and the run then repeats the call. A suspended run lets the timer go round. */
  #repeatLater({ token }: Run, step: number, { message, timer }: Delivery): void {
    let isPending = true
    if (timer !== 0)
      this.#update(token, (update) => {
        update.repeat(step, message)
        isPending = false
      })
    const run = this.#outbox.runs.get(token)
    if (isPending && run !== undefined && isOpen(run))
      this.#outbox.scheduler.redeliver(message, REPEAT_INTERVAL_MS)
  }

  probe(token: string, group: GroupName): void {
    const { runs, routes } = this.#outbox
    const run = runs.get(token)
    if (run === undefined || !isOpen(run)) return
    let live: LiveRun | string | undefined
    // A link need not list a class that names its group. Only the code knows that group.
    const namedGroupOf = (step = 0): GroupName | undefined => {
      live ??= this.#liveRunOf(run, workflowRulesOf(this.#entry.semantics))
      const spec = typeof live === "string" ? undefined : live.execution.open.get(step)?.spec
      return spec && "member" in spec ? routes.groupOf(spec.definition) : undefined
    }
    for (const probe of probesOf(run))
      if ((routes.groupOf(probe) ?? namedGroupOf(probe.step?.step)) === group)
        this.#outbox.router.route(group, probe)
  }

  /** Applies a voter's statements about the effects that it runs. */
  applyReports(voter: ReplicaId, reports: ReadonlyArray<EffectReport>): void {
    for (const report of reports) {
      const { token, step, kind, outcome } = report
      const run = this.#outbox.runs.get(token)
      const effect = run?.effects.find((one) => one.step === step)
      if (effect?.runners.includes(voter) !== true || (kind !== "claim" && !this.#isOutcomeFor(run, outcome)))
        continue
      const input =
        kind === "final" ? ({ _tag: "End", step, atMs: this.#entry.nowMs, outcome } as const) : undefined
      // A failure needs no code. If it were lost, the attempt would time out after the run has resumed.
      if (run !== undefined && awaitsRescue(run) && (kind === "retry" || kind === "threw"))
        this.#outbox.runs.set(
          withFailure(run, applyReport(effect, voter, report, this.#surroundings()), this.#entry.nowMs),
        )
      else this.#update(token, (update) => update.report(voter, report), input)
    }
  }

  act(action: RunAction, token: string): void {
    const run = this.#outbox.runs.get(token)
    if (run === undefined) return
    switch (action) {
      case "resume":
        return isOpen(run) ? this.#check(run, { isOrdered: true }) : undefined
      case "restart":
        return this.#restart(run)
      case "cancel":
        return this.#cancel(token)
      case "terminate":
        return isOpen(run) ? this.#store(endedRun(run, TERMINATED, this.#surroundings())) : undefined
    }
  }

  answer(
    writer: ByteWriter,
    { type, member, key, client }: Readonly<Record<"type" | "member" | "key" | "client", string>>,
    args: ByteReader,
  ): boolean {
    const { definitions, group } = this.#options
    const definition = definitions.get(type)
    const isCancel = member === RUN_CANCEL_METHOD.name
    if (!(isCancel || member === RUN_STATUS_METHOD.name)) return false
    // A run outlives its workflow.
    if (!this.#outbox.rescuesRuns && !(definition && hasWorkflows(definition))) return false
    const token = tokenIn(args)
    const run = this.#outbox.runs.get(token)
    if (run?.type !== type || run.key !== key) {
      writeReturnedOutcome(writer, null)
      return true
    }
    const denied = this.#denialReason(run, client)
    if (denied !== undefined) {
      writeRefusedOutcome(writer, "Forbidden", denied)
      return true
    }
    if (isCancel) this.#cancel(token)
    else if (run.state === "suspended") this.#update(token, () => undefined)
    const current = this.#outbox.runs.get(token) ?? run
    // Unless the result needs more, the status keeps the form on which replicas of all versions vote.
    const isExact = !isOpen(current) && hasWireTags(Buffer.from(current.detail, "latin1"))
    writeStatus(writer, runStatusOf(current, group), isExact ? NO_VALUES.wire : LEGACY_FORM)
    return true
  }

  /** A faulty voter or a crash-model peer may send any bytes. */
  #isOutcomeFor(run: Run | undefined, bytes: Uint8Array): boolean {
    if (!workflowRulesOf(this.#entry.semantics).marksErrors && withoutErrorMark(bytes) !== bytes) return false
    const form = run && this.#outbox.router.readsWireForm(run) ? NO_VALUES.wire : LEGACY_FORM
    return unlessMalformed(() => decodeSettled(bytes, undefined, form) && limitOutcome(bytes)) === bytes
  }

  /** Once the code has lost a workflow, its runs keep the `allow` list with which they began. */
  #denialReason(run: Run, client: string): string | undefined {
    const { definitions, callers } = this.#options
    const found = definitions.get(run.type)?.members.get(run.member)
    const member = found && methodUnder(workflowRulesOf(this.#entry.semantics), found)
    if (!this.#outbox.rescuesRuns)
      return member ? accessDenialReason(member, client, callers) : "the code no longer has this workflow"
    if (member?.workflow !== undefined) return accessDenialReason(member, client, callers)
    const events = eventsOf(run.history)
    if (rulesOfHistory(events).rescuesRuns) {
      const note = events.map(noteOf).find((one) => one?._tag === "Allow")
      return accessDenialReason({ allow: note && new Set(note.callers) }, client, callers)
    }
    // No list was recorded, but the caller that started the run was on it.
    return callers !== "named" || callerNameOfClientId(client) === run.callerName
      ? undefined
      : "the code no longer has this workflow, so only the caller that started the run may see it"
  }

  /** Evaluates the conditions that wait for an actor. The gate counts every waiting run, whatever this replica omits. */
  #checkConditions(actor: ActionOrigin): void {
    const [{ gate, determinism }, around] = [this.#options, this.#surroundings(actor.trace)]
    const stateOf = (run: Run): object | undefined => around.actorOf(run)?.current
    const mayOmit = determinism === "guarded" && gate?.mayRefuse !== true
    const stale = mayOmit ? this.#waiting.selectStale(actor, stateOf) : undefined
    const { selected, count } = stale ?? this.#waiting.selectAll(actor)
    let next = 0
    for (const [position, run] of selected) {
      gate?.omit(position - next)
      next = position + 1
      let reads: ReadSet | undefined
      const change = (update: RunUpdate): void => {
        const state = stale && stateOf(run)
        update.checkConditions((reads = state && new ReadSet(state)))
      }
      this.#advance(run, { change, around })
      if (reads !== undefined) this.#waiting.remember(this.#outbox.runs.get(run.token) ?? run, reads)
    }
    gate?.omit(count - next)
  }

  #review(): void {
    const { review, settings } = this.#outbox
    const countMax = Math.min(REVIEWED_RUNS_MAX, settings.limits.perEntry)
    for (let count = 0, bytes = 0; count < countMax && bytes < REVIEWED_BYTES_MAX; count++) {
      const run = review.takeNext()
      if (run === undefined) return
      bytes += run.args.length + run.history.length
      this.#check(run, { isOrdered: false })
    }
  }

  /**
   * Lets a suspended run try again. Suspends any other that the code does not match, or else evaluates its conditions.
   * Rewrites only a row that changes.
   */
  #check(run: Run, cause: { readonly isOrdered: boolean }): void {
    if (run.state === "suspended") return this.#advance(run, cause)
    const live = this.#liveRunOf(run, workflowRulesOf(this.#entry.semantics))
    if (typeof live === "string") return this.#suspend(run, live, undefined)
    if (!run.isWatching) return
    const update = new RunUpdate(run, live, this.#surroundings(), { isCancelling: false })
    update.checkConditions()
    if (update.hasAdvanced) this.#store(update.finish(), live)
    else if (!live.execution.isReusable) this.#live.delete(run.token)
  }

  #restart(run: Run): void {
    const { type, member, callerName } = run
    const definition = this.#options.definitions.get(type)
    const workflow = definition?.members.get(member)
    if (definition === undefined || workflow === undefined) return
    if (restartObstacleOf(run, this.#outbox) ?? this.#outbox.runLimitOf(definition, workflow)) return
    const [token, args] = [successorOf(run.token), Buffer.from(run.args, "latin1")]
    this.#start({ ...run, hops: 0 }, { _tag: "Start", token, member, args, callerName })
  }

  #start({ type, key, trace, hops }: ActionOrigin, { token, member, args, callerName }: StartAction): void {
    // A sender that was restored alone repeats its message, which then finds the run that it has started.
    if (this.#outbox.rules.hasStableIds && this.#outbox.runs.get(token) !== undefined) return
    const version = this.#options.definitions.get(type)?.members.get(member)?.workflow?.version ?? 1
    const run: Run = {
      token: copyString(token),
      type,
      key: copyString(key), // may be a slice that retains a whole log entry
      member,
      version,
      callerName,
      trace: copyString(trace ?? ""),
      hops,
      startedMs: this.#entry.nowMs,
      args: Buffer.from(args).toString("latin1"),
      history: "",
      pending: "",
      state: "running",
      detail: "",
      dueMs: undefined,
      isWatching: false,
      effects: NONE,
      parents: NONE,
    }
    this.#outbox.review.noteStart(run.token)
    this.#tracerOf(run)?.({ _tag: "Began", step: 0 })
    this.#advance(run)
  }

  #cancel(token: string): void {
    this.#update(token, (update) => update.cancel(), { _tag: "Cancel", atMs: this.#entry.nowMs })
  }

  /** A child that other steps still wait for goes on. */
  #cancelChild(delivery: Delivery): void {
    const { message } = delivery
    const parent = senderStepOf(delivery)
    const child = this.#childOf(delivery)
    if (child === undefined || parent === undefined) return
    if (child.parents.length === 1) return this.#cancel(child.token)
    this.#store({ ...child, parents: child.parents.filter((one) => !isSameStep(one, parent)) })
    this.#outbox.router.reply(parent, message, failureOutcome("Cancelled", "the step was cancelled"))
  }

  /** Returns the open run for which the step that has sent a message waits. */
  #childOf(delivery: Delivery): Run | undefined {
    const parent = senderStepOf(delivery)
    const isParent = (one: StepAddress): boolean => parent !== undefined && isSameStep(one, parent)
    return this.#outbox.runs.openOf(delivery.message, ({ parents }) => parents.some(isParent))[0]
  }

  #update(token: string, change: (update: RunUpdate) => void, input?: HistoryEvent): void {
    const run = this.#outbox.runs.get(token)
    if (run === undefined || !isOpen(run)) return
    if (!awaitsRescue(run) || input?._tag === "Cancel") this.#advance(run, { change, input })
    else if (input !== undefined) this.#outbox.runs.set(withInput(run, input))
  }

  /**
   * Changes an open run. If its code is stuck or does not match its history, suspends the run, and keeps `input` for
   * later.
   */
  #advance(
    run: Run,
    { change, input, around = this.#surroundings(), isOrdered = false }: Advance = {},
  ): void {
    const live = this.#liveRunOf(run, around.rules)
    if (typeof live === "string") return this.#suspend(run, live, input)
    const update = new RunUpdate(run, live, around, { isCancelling: input?._tag === "Cancel" })
    // A run that has started has either ended or begun a step.
    if (run.history === "") update.start()
    if (run.state === "suspended") update.resume({ isOrdered })
    if (!update.isSuspended) change?.(update)
    else if (input !== undefined) update.keep(input)
    const next = update.finish()
    invariant(next.history.length >= run.history.length, "a run's history only grows")
    this.#store(next, live)
  }

  /** Returns the run's generator, or the reason why the code is stuck or does not match. */
  #liveRunOf(run: Run, rules: WorkflowRules): LiveRun | string {
    const stuck = this.#options.gate?.admit(run.type, run.key, run.member)
    if (stuck !== undefined) return `Stuck: ${stuck}`
    const isChecked =
      this.#options.determinism === "checked" && run.history.length <= CHECKED_HISTORY_BYTES_MAX
    return (isChecked ? undefined : this.#live.get(run.token)) ?? replayRun(run, this.#options, rules)
  }

  #suspend(run: Run, mismatch: string, input: HistoryEvent | undefined): void {
    invariant(isOpen(run), "a run that has ended is never opened again")
    const hasCleanedUp = eventsOf(run.pending).some((event) => noteOf(event)?._tag === "CleanedUp")
    this.#store({
      ...(input === undefined ? run : withInput(run, input)),
      state: "suspended",
      detail: Buffer.from(hasCleanedUp ? `${mismatch}. ${AFTER_CLEANUP}` : mismatch).toString("latin1"),
      dueMs: this.#entry.nowMs + RESUME_INTERVAL_MS,
      isWatching: false,
    })
  }

  #store(run: Run, live = this.#live.get(run.token)): void {
    const outbox = this.#outbox
    this.#live.delete(run.token)
    if (isOpen(run)) {
      outbox.runs.set(run)
      if (run.state !== "suspended" && live?.execution.isReusable === true) this.#live.set(run.token, live)
      if (this.#live.size > LIVE_RUNS_MAX) this.#live.delete(this.#live.keys().next().value ?? "")
      return
    }
    this.#traceEnd(run)
    const isNoted = run.parents.length > 0 && outbox.rescuesRuns && !run.history.endsWith(CHILD_NOTE)
    outbox.runs.set({ ...run, history: isNoted ? run.history + CHILD_NOTE : run.history, parents: NONE })
    for (const parent of run.parents)
      outbox.router.reply(parent, run, outcomeForParents(Buffer.from(run.detail, "latin1")))
    outbox.scheduler.renewExpiry(run)
  }

  readonly #tracerOf: RunSurroundings["tracerOf"] = (run) => {
    const { observer } = this.#entry
    if (observer?.progressed === undefined || !isSampled(run.trace)) return undefined
    return (progress) => outlet.report(() => observer.progressed?.(run, progress))
  }

  /** Call it before the row is stored. A run that has ended is stored again for each late parent. */
  #traceEnd(run: Run): void {
    const [trace, before] = [this.#tracerOf(run), this.#outbox.runs.get(run.token)]
    if (trace === undefined || (before !== undefined && !isOpen(before))) return
    for (const step of stepsOf(run))
      if (step.endedMs === undefined) trace({ _tag: "StepEnded", step: { ...step, error: "Cancelled" } })
    const id = formatRunId({ ...run, group: this.#options.group })
    trace({ _tag: "Ended", id, state: run.state, error: failureOf(Buffer.from(run.detail, "latin1"))?.code })
  }

  /** The result copies an actor at most once, so use it only until the next command. */
  #surroundings(commandTrace?: string): RunSurroundings {
    const { actors } = this.#options
    const { seq, nowMs, observer, semantics } = this.#entry
    let actor: WatchedActor | undefined
    return {
      outbox: this.#outbox,
      nowMs,
      voters: this.#options.voters(),
      rules: workflowRulesOf(this.#entry.semantics),
      actorOf({ type, key, member }) {
        const target = actors.find(type, member, semantics)
        if (typeof target === "string") return undefined
        const current = actor?.current ?? actors.actorOf(target, key, { seq })
        let copy: object | undefined
        return (actor ??= current && {
          current,
          copy: () => (copy ??= copyOfActor(target.definition, current, target.definition.form)),
        })
      },
      replay: (run) => replayRun(run, this.#options, workflowRulesOf(this.#entry.semantics)),
      commandTrace,
      tracerOf: this.#tracerOf,
      report({ type, key, member, token, trace }, output) {
        const run = { type, member, key, seq, id: token, client: "", runTrace: runTraceOf({ trace, token }) }
        if (output._tag === "Threw") actors.report({ target: `${type}/${member}`, seq, error: output.error })
        outlet.report(() =>
          output._tag === "Log" ? observer?.log?.(run, output.line) : observer?.threw?.(run, output.error),
        )
      },
    }
  }
}

const AFTER_CLEANUP =
  "Earlier code has taken steps in a catch or finally block, and has thrown. To undo the run, deploy the earlier code and cancel it. Or terminate it, and undo its steps by hand. Then restart it"

const TERMINATED = {
  state: "terminated",
  outcome: failureOutcome("Terminated", "an operator has ended the run, and its steps were not undone"),
} as const

/** Returns a suspended run that keeps the input for later. */
function withInput(run: Run, input: HistoryEvent): Run {
  if (input._tag === "Cancel" && eventsOf(run.pending).some(({ _tag }) => _tag === "Cancel")) return run
  const ended = input._tag === "End" ? input.step : undefined
  const effects = orNone(run.effects.filter(({ step }) => step !== ended))
  return { ...run, pending: run.pending + encodeEvent(input), effects }
}

function keepsResult(run: Run | undefined, step: number): boolean {
  return eventsOf(run?.pending ?? "").some((event) => event._tag === "End" && event.step === step)
}

/** A result that is nested up to the encoder's limit exceeds that limit inside a status. */
function writeStatus(writer: ByteWriter, status: RunStatus, form: ValueForm): void {
  try {
    writeReturnedOutcome(writer, status, form)
  } catch (cause) {
    if (!(cause instanceof Unsupported)) throw cause
    const data = "the run has ended, but its result is nested too deeply to be sent"
    writeReturnedOutcome(writer, { ...status, result: undefined, error: { code: "ResultUnsupported", data } })
  }
}

function tokenIn(args: ByteReader): string {
  const sent = unlessMalformed(() => decodeFrom(args, LEGACY_FORM))
  return Array.isArray(sent) && typeof sent[0] === "string" ? sent[0] : ""
}
