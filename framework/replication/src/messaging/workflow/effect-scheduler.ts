import { failureOutcome, formatRunId } from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"
import type { EffectInput, EffectOutput } from "../../protocol/effects.ts"
import type { CommitProgress } from "../delivery/commit-gate.ts"
import { CLAIM_AFTER_MS, type EffectReport, isCurrent, type OpenEffect } from "../../outbox/open-effect.ts"
import { replayRun, type WorkflowCode } from "./replay.ts"
import type { Run, Runs } from "../../outbox/runs.ts"

/** An effect that has been assigned to this replica. */
interface OwnEffect {
  readonly token: string
  readonly step: number
  /** The attempt that this replica should run, or has run. */
  attempt: number
  /** The log position at which the attempt was seen. It starts once that position is committed. */
  position: number
  state: "waiting" | "running" | "ended"
  startedMs: number
  isAborted: boolean
  /** The statement that the log still lacks. */
  report: EffectReport | undefined
}

interface EffectPoll extends CommitProgress {
  readonly nowMs: number
  emit(output: EffectOutput): void
  propose(reports: ReadonlyArray<EffectReport>): void
}

/** Bounds the effects that one replica runs at once. The others pass to the next voter if they wait too long. */
const RUNNING_MAX = 2000
/** An entry of reports counts as lost after this long. */
const REPEAT_MS = 1000
const ENTRY_BYTES_MAX = 128 * 1024

/**
 * Decides when this replica runs and aborts outside effects, and appends their results until the log has them. Its
 * state is volatile: after a restart, it runs its assigned attempts again.
 */
export class EffectScheduler {
  readonly #runs: Runs
  readonly #code: WorkflowCode
  readonly #replica: ReplicaId
  /** By token, then by step. */
  readonly #own = new Map<string, Map<number, OwnEffect>>()
  readonly #waiting = new Set<OwnEffect>()
  /** By the id of the effect. */
  readonly #running = new Map<string, OwnEffect>()
  /** The running effects that have not been claimed, oldest first. */
  readonly #unclaimed = new Set<OwnEffect>()
  readonly #unreported = new Set<OwnEffect>()
  /** The time at which the entry that is on its way was proposed. Later reports wait for it, and share an entry. */
  #proposedMs: number | undefined

  constructor(runs: Runs, code: WorkflowCode, replica: ReplicaId) {
    this.#runs = runs
    this.#code = code
    this.#replica = replica
  }

  /** Notes that an entry with this replica's reports has been applied. */
  reportsApplied(reports: ReadonlyArray<EffectReport>): void {
    this.#proposedMs = undefined
    for (const { token, step, attempt, kind } of reports) {
      const own = this.#own.get(token)?.get(step)
      if (own?.report?.attempt === attempt && own.report.kind === kind) this.#setReport(own, undefined)
    }
  }

  handle({ id, isFinal, outcome }: EffectInput): void {
    const own = this.#running.get(id)
    if (own === undefined) return
    this.#running.delete(id)
    this.#unclaimed.delete(own)
    own.state = "ended"
    const { token, step, attempt } = own
    if (this.#own.get(token)?.get(step) === own)
      this.#setReport(own, { token, step, attempt, kind: isFinal ? "final" : "retry", outcome })
  }

  poll(poll: EffectPoll): void {
    const changes = (this.#runs.effectChanges ??= new Set(
      [...this.#runs.unordered()].flatMap(({ token, effects }) => (effects.length > 0 ? [token] : [])),
    ))
    if (changes.size === 0 && this.#own.size === 0) return
    for (const token of changes) this.#follow(token, poll)
    changes.clear()
    for (const own of this.#waiting) {
      if (own.position > poll.committed || this.#running.size >= RUNNING_MAX) break
      this.#start(own, poll)
    }
    for (const own of this.#unclaimed) {
      if (poll.nowMs - own.startedMs < CLAIM_AFTER_MS) break
      this.#claim(own)
    }
    if (this.#unreported.size > 0 && poll.nowMs >= (this.#proposedMs ?? -Infinity) + REPEAT_MS)
      this.#propose(poll)
  }

  /** Brings this replica's effects of one run in line with its row. */
  #follow(token: string, poll: EffectPoll): void {
    const effects = this.#runs.get(token)?.effects ?? []
    const owned = this.#own.get(token) ?? new Map<number, OwnEffect>()
    const open = new Set(effects.map(({ step }) => step))
    for (const own of owned.values()) {
      if (open.has(own.step)) continue
      owned.delete(own.step)
      this.#waiting.delete(own)
      this.#unclaimed.delete(own)
      this.#setReport(own, undefined)
      this.#abort(own, poll)
    }
    for (const effect of effects) {
      if (isCurrent(effect, this.#replica)) this.#take(owned, token, effect, poll)
      const own = owned.get(effect.step)
      if (own === undefined) continue
      if (!isCurrent(effect, this.#replica)) this.#waiting.delete(own)
      if (effect.isAborted) this.#abort(own, poll)
    }
    if (owned.size > 0) this.#own.set(token, owned)
    else this.#own.delete(token)
  }

  /** An earlier attempt that still runs here, or whose result is on its way, stands for the new one. */
  #take(
    owned: Map<number, OwnEffect>,
    token: string,
    { step, attempt }: OpenEffect,
    { position }: EffectPoll,
  ): void {
    const known = owned.get(step)
    if (known?.attempt === attempt || known?.report?.kind === "final") return
    const own = known ?? {
      token,
      step,
      attempt,
      position,
      state: "waiting",
      startedMs: 0,
      isAborted: false,
      report: undefined,
    }
    owned.set(step, Object.assign(own, { attempt, position }))
    if (own.state === "running") return this.#claim(own)
    own.state = "waiting"
    this.#setReport(own, undefined)
    this.#waiting.delete(own) // keeps the set in the order of positions
    this.#waiting.add(own)
  }

  #start(own: OwnEffect, poll: EffectPoll): void {
    const { token, step, attempt } = own
    const run = this.#runs.get(token) as Run // `#follow` has removed the effects of other runs
    this.#waiting.delete(own)
    own.state = "ended"
    // The function comes from a replay of its own, so that it cannot change the variables of the replicated run.
    const live = replayRun(run, this.#code)
    const spec = typeof live === "string" ? undefined : live.execution.open.get(step)?.spec
    if (spec?.kind !== "effect") return // the run will be suspended when the attempt is due
    // The effect may have run before a restart, but nobody needs it now.
    if (own.isAborted) return this.#setReport(own, { token, step, attempt, kind: "retry", outcome: ABORTED })
    const { type, key, member, trace } = run
    const id = this.#idOf(own)
    Object.assign(own, { state: "running", startedMs: poll.nowMs })
    this.#running.set(id, own)
    this.#unclaimed.add(own)
    const { name, effect, policy } = spec
    const origin = {
      run: formatRunId({ group: this.#code.group, type, key, token }),
      type,
      member,
      key,
      trace,
    }
    poll.emit({ _tag: "RunEffect", id, attempt, name, effect, timeoutMs: policy.timeoutMs, origin })
  }

  #abort(own: OwnEffect, poll: EffectPoll): void {
    if (own.state === "running" && !own.isAborted) poll.emit({ _tag: "AbortEffect", id: this.#idOf(own) })
    own.isAborted = true
  }

  #claim(own: OwnEffect): void {
    const { token, step, attempt } = own
    this.#unclaimed.delete(own)
    this.#setReport(own, { token, step, attempt, kind: "claim", outcome: new Uint8Array() })
  }

  #setReport(own: OwnEffect, report: EffectReport | undefined): void {
    own.report = report
    if (report === undefined) this.#unreported.delete(own)
    else this.#unreported.add(own)
  }

  #propose(poll: EffectPoll): void {
    const reports: Array<EffectReport> = []
    let bytes = 0
    for (const { report } of this.#unreported) {
      bytes += 40 + (report?.outcome.length ?? 0)
      if (bytes > ENTRY_BYTES_MAX) break
      if (report !== undefined) reports.push(report)
    }
    this.#proposedMs = poll.nowMs
    poll.propose(reports)
  }

  /** Short enough for other systems' idempotency keys, and free of the actor's key. */
  #idOf({ token, step }: OwnEffect): string {
    return `${token}-${step}`
  }
}

const ABORTED = failureOutcome("Cancelled", "the step was cancelled")
