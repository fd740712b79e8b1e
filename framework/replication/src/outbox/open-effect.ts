import { type EffectPolicy, exceptionOutcome, failureOutcome, type WorkflowRules } from "@lockstep/actor"
import { type ReplicaId } from "@lockstep/core"
import {
  bytes,
  type Codec,
  type CodecValue,
  flag,
  list,
  replica,
  struct,
  text,
  varint,
  enumCodec,
} from "@lockstep/core/codec"
import { failureOf } from "./failure.ts"
import type { Failure } from "./outbox-ports.ts"

// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

/** An outside effect that has begun and not ended. Replicated state. */
export interface OpenEffect {
  readonly step: number
  readonly policy: EffectPolicy
  /** Counts the assignments to a runner. */
  readonly attempt: number
  /** Counts the attempts that have failed or timed out. */
  readonly failures: number
  /**
   * - `"assigned"`: the last of `runners` should run the effect. If it says nothing by `dueMs`, it is probably down.
   * - `"started"`: it has said that it starts the effect. If it says no more by `dueMs`, the attempt has failed.
   * - `"claimed"`: it has said that it is still running the effect.
   * - `"backoff"`: no attempt runs.
   */
  readonly phase: "assigned" | "started" | "claimed" | "backoff"
  /** Every voter that has been assigned an attempt, the latest last. Only their reports count. */
  readonly runners: ReadonlyArray<ReplicaId>
  /** The time of the assignment, and then that of the start. */
  readonly assignedMs: number
  readonly dueMs: number
  /** True if the workflow no longer needs the effect. No further attempt begins. */
  readonly isAborted: boolean
  /** The code of the last failure. */
  readonly error: string
}

export const openEffectCodec: Codec<OpenEffect> = struct({
  step: varint,
  policy: struct({ attempts: varint, timeoutMs: varint, backoffMs: varint }),
  attempt: varint,
  failures: varint,
  phase: enumCodec(["assigned", "claimed", "backoff", "started"]),
  runners: list(replica),
  assignedMs: varint,
  dueMs: varint,
  isAborted: flag,
  error: text,
})

export const effectReportCodec = struct({
  token: text,
  step: varint,
  attempt: varint,
  /**
   * - `"claim"`: the attempt starts, or still runs.
   * - `"final"`: a result, or an ActorError.
   * - `"retry"`: any other error.
   * - `"threw"`: like `"retry"`, for an exception with its message as the data. Only operators see that message.
   */
  kind: enumCodec(["claim", "final", "retry", "threw"]),
  /** Empty in a claim. */
  outcome: bytes,
})

/** A runner's statement about one attempt. */
export type EffectReport = CodecValue<typeof effectReportCodec>

/** An effect's next state, the encoded outcome with which its step ends, or the failure of its attempt. */
export type EffectTransition = OpenEffect | Uint8Array | FailedAttempt

export interface FailedAttempt {
  /** The effect in its backoff. Its step fails with `outcome` if it `isExhausted`. */
  readonly next: OpenEffect
  readonly outcome: Uint8Array
  /** The error as operators see it. */
  readonly failure: Failure
}

/** The log time, the voters in the order in which one run tries them, and the rules of the entry. */
export interface EffectClock {
  readonly nowMs: number
  readonly voters: ReadonlyArray<ReplicaId>
  readonly rules: WorkflowRules
}

/** A runner claims an attempt again once it has run for this long. */
export const CLAIM_AFTER_MS = 1000
/** An unclaimed attempt passes to the next voter after this long. Doubles with each round of all voters. */
const CLAIM_WINDOW_MS = 3000
const CLAIM_WINDOW_MS_MAX = 60_000
const BACKOFF_MS_MAX = 60_000

const REPLICA_ENDED_CODE = "ReplicaEnded"
/** The outcome of an attempt whose runner has ended, restarted or fallen silent. */
export const REPLICA_ENDED = failureOutcome(
  REPLICA_ENDED_CODE,
  "the replica that ran the effect ended during the attempt, so the effect may have happened. See that replica's log",
)

export function beginEffect(step: number, policy: EffectPolicy, clock: EffectClock): OpenEffect {
  const idle = { attempt: 0, failures: 0, phase: "backoff", assignedMs: 0, dueMs: 0 } as const
  return assign({ step, policy, ...idle, runners: [], isAborted: false, error: "" }, clock)
}

/** Whether an effect has used up its attempts. It stays open only in a suspended run. */
export function isExhausted({ failures, policy }: OpenEffect): boolean {
  return failures >= policy.attempts
}

/** Gives an effect new attempts. Their numbers go on, because a runner starts each number only once. */
export function renewEffect(effect: OpenEffect, policy: EffectPolicy, clock: EffectClock): OpenEffect {
  return assign({ ...effect, policy, failures: 0 }, clock)
}

/** An attempt that is running is awaited, because it may still succeed. */
export function abortEffect(effect: OpenEffect): EffectTransition {
  const { phase, dueMs, assignedMs, policy } = effect
  if (phase === "backoff") return cancelled()
  return { ...effect, isAborted: true, dueMs: Math.min(dueMs, assignedMs + policy.timeoutMs) }
}

/** Handles the arrival of `dueMs`. */
export function wakeEffect(effect: OpenEffect, clock: EffectClock): EffectTransition {
  const { phase, policy } = effect
  if (effect.isAborted) return cancelled()
  if (phase === "started") return fail(effect, REPLICA_ENDED, clock)
  // An unclaimed attempt may never have run, so it is no failure, however short its timeout.
  if (phase !== "claimed") return assign(effect, clock)
  return fail(
    effect,
    failureOutcome("TimedOut", `the effect did not end within ${policy.timeoutMs} ms`),
    clock,
  )
}

/** A final outcome counts from any attempt. A claim or an error counts only from the current one. */
export function applyReport(
  effect: OpenEffect,
  voter: ReplicaId,
  report: EffectReport,
  clock: EffectClock,
): EffectTransition {
  if (!effect.runners.includes(voter)) return effect
  if (report.kind === "final") return report.outcome
  if (!isCurrent(effect, voter, report.attempt)) return effect
  if (report.kind !== "claim") {
    if (effect.isAborted) return cancelled()
    const failed = fail(effect, report.outcome, clock)
    if (report.kind === "retry") return failed
    return { ...failed, outcome: exceptionOutcome(failed.failure.code) }
  }
  if (effect.phase === "assigned" && clock.rules.countsStartedAttempts) return start(effect, clock)
  return { ...effect, phase: "claimed", dueMs: effect.assignedMs + effect.policy.timeoutMs }
}

/** Whether this attempt should be running at this voter. */
export function isCurrent(
  { phase, runners, attempt }: OpenEffect,
  voter: ReplicaId,
  number = attempt,
): boolean {
  return phase !== "backoff" && runners.at(-1) === voter && attempt === number
}

/**
 * Whether the next attempt should run apart from other suspects, so that one which ends its process does not use up
 * the attempts of the others. A single crash of a replica makes a suspect only of a last attempt.
 */
export function isSuspect(effect: OpenEffect): boolean {
  return effect.error === REPLICA_ENDED_CODE && (effect.failures >= 2 || isLastAttempt(effect))
}

function isLastAttempt({ failures, policy }: OpenEffect): boolean {
  return failures + 1 >= policy.attempts
}

function assign(effect: OpenEffect, { nowMs, voters }: EffectClock): OpenEffect {
  const { step, attempt, failures } = effect
  const runner = voters[(step + attempt) % voters.length] as ReplicaId // a roster has a voter
  const windowMs = CLAIM_WINDOW_MS * 2 ** Math.floor((attempt - failures) / voters.length)
  return {
    ...effect,
    attempt: attempt + 1,
    phase: "assigned",
    runners: [...effect.runners.filter((other) => other !== runner), runner],
    assignedMs: nowMs,
    dueMs: nowMs + Math.min(windowMs, CLAIM_WINDOW_MS_MAX),
  }
}

/** A silent runner may only be slow, so the last attempt gets all of its time. */
function start(effect: OpenEffect, { nowMs }: EffectClock): OpenEffect {
  const windowMs = Math.max(
    effect.dueMs - effect.assignedMs,
    isLastAttempt(effect) ? effect.policy.timeoutMs : 0,
  )
  return { ...effect, phase: "started", assignedMs: nowMs, dueMs: nowMs + windowMs }
}

function fail(effect: OpenEffect, outcome: Uint8Array, { nowMs }: EffectClock): FailedAttempt {
  const { failures, policy } = effect
  const pauseMs = Math.min(
    policy.backoffMs * 2 ** Math.min(failures, 30),
    Math.max(policy.backoffMs, BACKOFF_MS_MAX),
  )
  const dueMs = Math.min(nowMs + pauseMs, Number.MAX_SAFE_INTEGER)
  const failure = failureOf(outcome) ?? { code: "", detail: "" }
  const next = { ...effect, failures: failures + 1, phase: "backoff", dueMs, error: failure.code } as const
  return { next, outcome, failure }
}

function cancelled(): Uint8Array {
  return failureOutcome("Cancelled", "the step was cancelled")
}
