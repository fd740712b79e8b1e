import { type CallGate, failureOutcome, formatRunId, runTraceOf } from "@lockstep/actor"
import { invariant, type ReplicaId } from "@lockstep/core"
import type { EffectInput, EffectOutput } from "../../protocol/effects.ts"
import type { CommitProgress } from "../delivery/commit-gate.ts"
import type { MessagingItem } from "../../outbox/entry.ts"
import {
  CLAIM_AFTER_MS,
  type EffectReport,
  isCurrent,
  isSuspect,
  type OpenEffect,
  REPLICA_ENDED,
} from "../../outbox/open-effect.ts"
import { type EffectFunction, EffectFunctions, IdleReplays } from "./effect-functions.ts"
import type { WorkflowCode } from "./replay.ts"
import type { Run, Runs } from "../../outbox/runs.ts"

/** The effects of one run that have been assigned to this replica. */
interface OwnRun {
  readonly token: string
  /** By step. */
  readonly effects: Map<number, OwnEffect>
  readonly functions: EffectFunctions
  /** The waiting effects for which `functions` had no room. */
  readonly deferred: Set<OwnEffect>
}

/** An effect that has been assigned to this replica. */
interface OwnEffect {
  readonly run: OwnRun
  /** Its replicated state, as of the last poll. */
  effect: OpenEffect
  /** The attempt that this replica should run, or has run. */
  attempt: number
  /** The log position at which the attempt was seen. It is claimed once that position is committed. */
  position: number
  /** An attempt is `"claiming"` until the log has its first claim. */
  state: "waiting" | "claiming" | "running" | "ended"
  /** Set while the attempt is claiming or running. */
  function: EffectFunction | undefined
  claimedMs: number
  isAborted: boolean
  /** The statement that the log still lacks. */
  report: EffectReport | undefined
}

interface EffectPoll extends CommitProgress {
  readonly nowMs: number
  emit(output: EffectOutput): void
  /** False while earlier proposals are on their way. Later reports wait for them, and share an entry. */
  hasRoom(): boolean
  propose(item: MessagingItem & { readonly _tag: "Results" }): void
}

/** Bounds the effects that one replica runs at once. The others pass to the next voter if they wait too long. */
const RUNNING_MAX = 2000
/** The next suspect starts after this long, even if the last one still runs. */
const ALONE_MS_MAX = 10_000
const ENTRY_BYTES_MAX = 128 * 1024

/**
 * Decides when this replica runs and aborts outside effects, and appends their results until the log has them. An
 * attempt starts only once the log has its claim, so it counts even if it ends the process. The scheduler's state is
 * volatile: after a restart, it reports the attempts that it had claimed as failed.
 */
export class EffectScheduler {
  readonly #runs: Runs
  readonly #code: WorkflowCode
  readonly #replica: ReplicaId
  readonly #gate: CallGate | undefined
  /** By token. */
  readonly #own = new Map<string, OwnRun>()
  readonly #idleReplays = new IdleReplays()
  readonly #waiting = new Set<OwnEffect>()
  /** The waiting attempts that may have ended a process before. They run one at a time. */
  readonly #suspects = new Set<OwnEffect>()
  #lastSuspect: OwnEffect | undefined
  /** In the order of their claims. */
  readonly #claiming = new Set<OwnEffect>()
  /** By the id of the effect. */
  readonly #running = new Map<string, OwnEffect>()
  /** The running effects that have been claimed only once, oldest first. */
  readonly #unconfirmed = new Set<OwnEffect>()
  readonly #unreported = new Set<OwnEffect>()
  #isClosed = false

  /** `gate` refuses the workflows whose effects are in this replica's quarantine. */
  constructor(runs: Runs, code: WorkflowCode, replica: ReplicaId, gate?: CallGate) {
    this.#gate = gate
    this.#runs = runs
    this.#code = code
    this.#replica = replica
  }

  /** Claims no further attempts, so that they pass to the next voter without a failure. */
  close(): void {
    this.#isClosed = true
  }

  /** Notes that an entry with this replica's reports has been applied. */
  reportsApplied(reports: ReadonlyArray<EffectReport>): void {
    for (const { token, step, attempt, kind } of reports) {
      const own = this.#own.get(token)?.effects.get(step)
      if (own?.report?.attempt === attempt && own.report.kind === kind) this.#clearReport(own)
    }
  }

  handle({ id, isFinal, outcome, exception }: EffectInput): void {
    const own = this.#running.get(id)
    if (own === undefined) return
    this.#running.delete(id)
    if (isFinal) own.function?.finish()
    this.#end(own)
    if (own.run.effects.get(own.effect.step) !== own) return
    if (exception === undefined) this.#report(own, isFinal ? "final" : "retry", outcome)
    else this.#report(own, "threw", failureOutcome(exception.name, exception.message))
  }

  poll(poll: EffectPoll): void {
    const changes = (this.#runs.effectChanges ??= new Set(
      [...this.#runs.unordered()].flatMap(({ token, effects }) => (effects.length > 0 ? [token] : [])),
    ))
    if (changes.size === 0 && this.#own.size === 0) return
    for (const token of changes) this.#follow(token, poll)
    changes.clear()
    for (const own of this.#claiming) {
      if (own.report !== undefined) break
      this.#start(own, poll)
    }
    for (const own of this.#suspects) {
      const last = this.#lastSuspect
      const isTaken = last?.function !== undefined && poll.nowMs - last.claimedMs < ALONE_MS_MAX
      if (isTaken || !this.#mayClaim(own, poll)) break
      this.#claim((this.#lastSuspect = own), poll)
    }
    for (const own of this.#waiting) {
      if (!this.#mayClaim(own, poll)) break
      this.#claim(own, poll)
    }
    for (const own of this.#unconfirmed) {
      if (poll.nowMs - own.claimedMs < CLAIM_AFTER_MS) break
      this.#unconfirmed.delete(own)
      this.#report(own, "claim")
    }
    if (this.#unreported.size > 0 && poll.hasRoom()) this.#propose(poll)
  }

  /** Brings this replica's effects of one run in line with its row. */
  #follow(token: string, poll: EffectPoll): void {
    const effects = this.#runs.get(token)?.effects ?? []
    const run: OwnRun = this.#own.get(token) ?? {
      token,
      effects: new Map(),
      functions: new EffectFunctions(this.#code, this.#idleReplays),
      deferred: new Set(),
    }
    const open = new Set(effects.map(({ step }) => step))
    for (const [step, own] of run.effects) {
      if (open.has(step)) continue
      run.effects.delete(step)
      if (own.state !== "running") this.#end(own)
      this.#unconfirmed.delete(own)
      this.#clearReport(own)
      this.#abort(own, poll)
    }
    for (const effect of effects) {
      if (isCurrent(effect, this.#replica)) this.#take(run, effect, poll)
      const own = run.effects.get(effect.step)
      if (own === undefined) continue
      own.effect = effect
      if (own.state === "waiting" && !isCurrent(effect, this.#replica)) this.#end(own)
      if (effect.isAborted) this.#abort(own, poll)
    }
    if (run.effects.size > 0) return void this.#own.set(token, run)
    run.functions.retire()
    this.#own.delete(token)
  }

  /** An earlier attempt that still runs here, or whose result is on its way, stands for the new one. */
  #take(run: OwnRun, effect: OpenEffect, { position, nowMs }: EffectPoll): void {
    const { step, attempt, phase } = effect
    const known = run.effects.get(step)
    if (known?.attempt === attempt || known?.report?.kind === "final") return
    const own = known ?? { run, effect, attempt, position, ...NOT_BEGUN }
    run.effects.set(step, Object.assign(own, { effect, attempt, position }))
    if (own.state === "running") {
      this.#report(own, "claim")
      return this.#confirmLater(own, nowMs)
    }
    this.#end(own)
    this.#clearReport(own)
    // Only an earlier process of this replica can have claimed it.
    if (phase !== "assigned") return this.#report(own, "retry", REPLICA_ENDED)
    own.state = "waiting"
    this.#queueOf(own).add(own)
  }

  #queueOf({ effect }: OwnEffect): Set<OwnEffect> {
    return isSuspect(effect) ? this.#suspects : this.#waiting
  }

  #mayClaim({ position }: OwnEffect, { committed }: EffectPoll): boolean {
    return !this.#isClosed && position <= committed && this.#claiming.size + this.#running.size < RUNNING_MAX
  }

  #claim(own: OwnEffect, { nowMs }: EffectPoll): void {
    invariant(own.state === "waiting", "an attempt is claimed while it waits, and so starts at most once")
    this.#end(own)
    if (own.isAborted) return this.#report(own, "retry", ABORTED)
    const row = this.#rowOf(own)
    // An unclaimed attempt is no failure. It passes from voter to voter until one of them admits it.
    if (this.#gate?.admit(row.type, row.key, row.member) !== undefined) return
    const taken = own.run.functions.take(row, own.effect.step)
    if (taken === "missing") return // the run will be suspended when the attempt is due
    if (taken === "busy") {
      own.state = "waiting"
      return void own.run.deferred.add(own)
    }
    Object.assign(own, { state: "claiming", function: taken, claimedMs: nowMs })
    this.#claiming.add(own)
    this.#report(own, "claim")
  }

  #start(own: OwnEffect, poll: EffectPoll): void {
    const { attempt, effect } = own
    // The claim may have come too late, or have met a suspended run.
    if (effect.phase === "assigned" || !isCurrent(effect, this.#replica, attempt)) return this.#end(own)
    if (own.isAborted) {
      this.#end(own)
      return this.#report(own, "retry", ABORTED)
    }
    invariant(own.function !== undefined, "an attempt has its function from its claim to its end")
    const { type, key, token, member, trace } = this.#rowOf(own)
    const { id, form } = own.function
    own.state = "running"
    this.#claiming.delete(own)
    this.#running.set(id, own)
    this.#confirmLater(own, poll.nowMs)
    const { name, effect: run, policy } = own.function.spec
    const origin = {
      run: formatRunId({ group: this.#code.group, type, key, token }),
      type,
      member,
      key,
      trace: runTraceOf({ trace, token }, effect.step),
    }
    poll.emit({
      _tag: "RunEffect",
      id,
      attempt,
      name,
      effect: run,
      form,
      timeoutMs: policy.timeoutMs,
      origin,
    })
  }

  #confirmLater(own: OwnEffect, nowMs: number): void {
    own.claimedMs = nowMs
    this.#unconfirmed.delete(own) // keeps the set in the order of times
    this.#unconfirmed.add(own)
  }

  /** Takes an attempt out of every queue, and releases its function. */
  #end(own: OwnEffect): void {
    const { deferred } = own.run
    own.state = "ended"
    for (const queue of [this.#waiting, this.#suspects, deferred, this.#claiming, this.#unconfirmed])
      queue.delete(own)
    if (own.function === undefined) return
    own.function.release()
    own.function = undefined
    for (const other of deferred) this.#queueOf(other).add(other)
    deferred.clear()
  }

  #abort(own: OwnEffect, poll: EffectPoll): void {
    if (own.state === "running" && !own.isAborted && own.function !== undefined)
      poll.emit({ _tag: "AbortEffect", id: own.function.id })
    own.isAborted = true
  }

  #report(own: OwnEffect, kind: EffectReport["kind"], outcome: Uint8Array = NO_OUTCOME): void {
    own.report = { token: own.run.token, step: own.effect.step, attempt: own.attempt, kind, outcome }
    this.#unreported.add(own)
  }

  #clearReport(own: OwnEffect): void {
    own.report = undefined
    this.#unreported.delete(own)
  }

  #propose(poll: EffectPoll): void {
    const reports: Array<EffectReport> = []
    let bytes = 0
    for (const { report } of this.#unreported) {
      bytes += 40 + (report?.outcome.length ?? 0)
      if (bytes > ENTRY_BYTES_MAX) break
      if (report !== undefined) reports.push(report)
    }
    poll.propose({ _tag: "Results", reports })
  }

  #rowOf({ run }: OwnEffect): Run {
    return this.#runs.get(run.token) as Run // `#follow` has removed the effects of other runs
  }
}

const NOT_BEGUN = {
  state: "ended",
  function: undefined,
  claimedMs: 0,
  isAborted: false,
  report: undefined,
} as const
const NO_OUTCOME = new Uint8Array()
const ABORTED = failureOutcome("Cancelled", "the step was cancelled")
