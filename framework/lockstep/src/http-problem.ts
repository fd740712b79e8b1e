import type { ActorError, CommandEffect, InvalidArgument, LockstepError } from "@lockstep/core"
import { isOfUnkeyedCommand } from "@lockstep/runtime"

/** The body of an HTTP response for a failed call: a problem as defined by RFC 9457. */
export interface HttpProblem {
  /** Identifies the kind of problem, such as `"urn:lockstep:problem:ActorError"`. */
  readonly type: string
  /** A summary that depends only on `type`. */
  readonly title: string
  /** The HTTP status. */
  readonly status: number
  /** The explanation of this failure, with its remedy. */
  readonly detail: string
  /** The code of an ActorError that the class threw, or else the last part of `type`. */
  readonly code: string
  /** Whether the command changed the actor. */
  readonly tookEffect: CommandEffect
  /** The data of an ActorError that the class threw. May contain values that JSON lacks, such as a bigint. */
  readonly data?: unknown
  /** The value for the header `Retry-After`, in seconds. Absent unless a later attempt may succeed. */
  readonly retryAfter?: number
}

/**
 * Returns the HTTP status and body for an error of a call, as the gateway and `lockstep/nest` send them. Returns
 * undefined if the error is not from Lockstep. The result is safe to show to the HTTP caller.
 *
 * @example
 * ```ts
 * import { httpProblemOf } from "lockstep"
 *
 * export function responseFor(error: unknown): Response {
 *   const problem = httpProblemOf(error)
 *   if (problem === undefined) throw error
 *   return new Response(problem.detail, { status: problem.status })
 * }
 * ```
 */
export function httpProblemOf(error: unknown): HttpProblem | undefined {
  if (!isTaggedError(error)) return undefined
  const name = problemNameOf(error, error._tag)
  if (!Object.hasOwn(KINDS, name)) return undefined
  const { status, title, detail, retryAfter } = KINDS[name] as ProblemKind // checked above
  const { tookEffect = "no" } = error as Partial<LockstepError> // other errors precede the call
  const { code, data } = name === "ActorError" ? (error as ActorError) : { code: name, data: undefined } // by its tag
  // A request may have had a key that the application has not passed on.
  const isUnsafe = tookEffect === "unknown" && isOfUnkeyedCommand(error as LockstepError) // by its tag
  const text = (isUnsafe ? detail?.replace(REPEAT, CHECK_FIRST) : detail) ?? detailOf(error, name)
  return {
    type: `urn:lockstep:problem:${name}`,
    title,
    status,
    detail: tookEffect === "unknown" ? text.replace("Nothing was executed", UNREAD_KEY) : text,
    code,
    tookEffect,
    ...(data !== undefined && { data }),
    ...(retryAfter !== undefined && { retryAfter }),
  }
}

interface ProblemKind {
  readonly status: number
  readonly title: string
  /** Replaces the error's message, which may name replicas, servers or files. Default: {@link detailOf}. */
  readonly detail?: string
  readonly retryAfter?: number
}

const REPEAT =
  "Repeat the request with the same Idempotency-Key. Without a key, check the actor's state first."

const CHECK_FIRST =
  "The command had no idempotency key, so a repeated request could execute it twice. Check the actor's state first."

const UNREAD_KEY = "Only an earlier request with this Idempotency-Key can have taken effect"

const UNAVAILABLE: ProblemKind = {
  status: 503,
  title: "The service is unavailable",
  detail: "The actor's group cannot be reached. Nothing was executed; try again later.",
  retryAfter: 1,
}

const KINDS: Readonly<Record<string, ProblemKind>> = {
  InvalidArgument: { status: 400, title: "The call is invalid" },
  Forbidden: {
    status: 403,
    title: "The caller is not allowed",
    detail:
      "The caller is not in the method's allow list, or the group does not accept its identity. Nothing was executed.",
  },
  ActorError: { status: 409, title: "The actor refused the call" },
  IdempotencyKeyReused: { status: 409, title: "The idempotency key belongs to another call" },
  ResultNotKept: {
    status: 409,
    title: "The call was executed before, but its result was too large to keep",
    detail:
      "An earlier request with this Idempotency-Key executed the command, and it is not executed again. Its result was over 64 KiB, and was not kept. Read the actor's state with a query.",
  },
  CursorDiverged: {
    status: 409,
    title: "The cursor is not part of the events' history",
    detail: "The group was restored or created again, or the cursor is from another group. Start over.",
  },
  CursorExpired: {
    status: 410,
    title: "The events after the cursor are gone",
    detail: 'Events after the cursor have been trimmed. Rebuild your data, or read on from "oldest".',
  },
  RateLimited: {
    status: 429,
    title: "The caller has reached a limit",
    detail: "The caller has exceeded its rate limit. Nothing was executed; call less often.",
    retryAfter: 1,
  },
  ActorFailed: {
    status: 500,
    title: "The actor failed",
    detail: "The method failed unexpectedly. The service's logs have the cause.",
  },
  Diverged: {
    status: 502,
    title: "The replicas disagree",
    detail: "The replicas returned different results, and none can be trusted. An operator must investigate.",
  },
  Overloaded: {
    ...UNAVAILABLE,
    title: "The service cannot take the call now",
    detail: "The actor's group is busy or unavailable. Nothing was executed; try again later.",
  },
  NotEnoughReplicas: { ...UNAVAILABLE, title: "Too few replicas are up" },
  NoQuorum: {
    status: 503,
    title: "Too few replicas replied",
    detail: `Too few replicas replied in time. ${REPEAT}`,
    retryAfter: 1,
  },
  LogUnavailable: UNAVAILABLE,
  UnknownGroup: UNAVAILABLE,
  GroupMismatch: UNAVAILABLE,
  OutcomeUnknown: {
    status: 504,
    title: "The outcome is unknown",
    detail: `The call was sent, but not confirmed in time. ${REPEAT}`,
    retryAfter: 1,
  },
  SessionExpired: {
    status: 504,
    title: "The outcome is no longer known",
    detail: `The replicas no longer know whether the command was executed. ${REPEAT}`,
    retryAfter: 1,
  },
}

/** Avoids `instanceof`, because Jest gives its tests another `Error` than Node's own modules have. */
function isTaggedError(error: unknown): error is Error & { readonly _tag: string } {
  return (
    typeof error === "object" &&
    error !== null &&
    "message" in error &&
    "_tag" in error &&
    typeof error._tag === "string"
  )
}

function detailOf(error: Error, name: string): string {
  if (name === "ActorError") return `The actor refused the call: ${(error as ActorError).code}.` // by its name
  const { target, detail } = error as InvalidArgument // the only other kind without a fixed text
  return `${target}: ${detail}. Nothing was executed.`
}

/** Two outcomes differ from others only by their text. Replicas store it and vote on it, so it never changes. */
function problemNameOf(error: Error, tag: string): string {
  if (tag === "Overloaded") return "callsPerSecond" in error ? "RateLimited" : tag
  if (tag === "ActorError") {
    const { isException, isDefect, code, data } = error as ActorError // by its tag
    if (isDefect && code === "ResultTooLarge" && String(data).includes("is not executed again"))
      return "ResultNotKept"
    return isException || isDefect ? "ActorFailed" : tag
  }
  const isReuse =
    tag === "InvalidArgument" && (error as InvalidArgument).detail.startsWith('the idempotency key "') // by its tag
  return isReuse ? "IdempotencyKeyReused" : tag
}
