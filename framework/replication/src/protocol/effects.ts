import type { ValueForm } from "@lockstep/core"
import type { EffectAttempt } from "@lockstep/actor"

// Inputs and outputs for the outside effects of workflows.

/** An attempt has ended. Send exactly one for each `RunEffect`, at the latest after its `timeoutMs`. */
export interface EffectInput {
  readonly _tag: "EffectEnded"
  readonly id: string
  /** True for a result and for an ActorError. After any other error, the effect is attempted again. */
  readonly isFinal: boolean
  /** The encoded result or error, from `encodeSettled` or `failureOutcome`. */
  readonly outcome: Uint8Array
  /** For an exception, its name and message. The outcome lacks the message, because it reaches the run's callers. */
  readonly exception?: { readonly name: string; readonly message: string } | undefined
}

export type EffectOutput =
  /** Call `effect` outside the determinism guard, and after this step's other outputs. */
  | {
      readonly _tag: "RunEffect"
      /** The same for every attempt of the effect. */
      readonly id: string
      readonly attempt: number
      readonly name: string
      readonly effect: (attempt: EffectAttempt) => unknown
      /** The form of the outcome. Default: the identity form, without value classes. */
      readonly form?: ValueForm
      readonly timeoutMs: number
      /** The run's id, its workflow and actor, and its traceparent, which may be empty. */
      readonly origin: Readonly<Record<"run" | "type" | "member" | "key" | "trace", string>>
    }
  /** Abort the signal of a running attempt. Its `EffectEnded` must still follow. */
  | { readonly _tag: "AbortEffect"; readonly id: string }
