import { type ActorCallTarget, decodeResult, hasIdempotencyKey, isKeyConflict } from "@lockstep/actor"
import {
  ActorError,
  type CanonicalValue,
  Forbidden,
  InvalidArgument,
  type LockstepError,
  type Outcome,
  Overloaded,
  SessionExpired,
  type ByteSlice,
  isDefect,
  isException,
  type RefusalReason,
  withUnreadKey,
  type ValueForm,
} from "@lockstep/core"
import type { Reads, SubmittedCall } from "@lockstep/replication"
import type { Context } from "@opentelemetry/api"
import type { CallTrace } from "../telemetry/traces/call-tracer.ts"
import type { UnsampledCallTraceData } from "../telemetry/traces/unsampled/unsampled.ts"

/**
 * The parameters of one actor call: the method to call, the encoded arguments, the read consistency and the
 * read quorum. The read consistency is set only for a query.
 */
export type CallRequest = readonly [
  callee: ActorCallTarget,
  args: ByteSlice,
  reads: Reads | undefined,
  r?: number | undefined,
]

/** State shared by all calls made in the same event loop turn. */
export interface EventLoopTurn {
  readonly startMs: number
  /**
   * Trace data about the calls made in this event loop turn that were not sampled for tracing. Undefined if
   * there are no such calls.
   */
  overlooked: UnsampledCallTraceData | undefined
  /** Whether an OpenTelemetry tracer was registered when the first call of this event loop turn was made. */
  readonly isTraced: boolean
}

/**
 * A call that is waiting for its result. One object covers the call's whole lifetime, because allocations
 * matter with thousands of calls in flight.
 */
export class PendingCall implements SubmittedCall {
  readonly callee: ActorCallTarget
  /** Converted before the call is sent, if its partition cannot read the wire form. */
  args: ByteSlice
  readonly reads: Reads | undefined
  readonly r: number | undefined
  readonly resolve: (value: unknown) => void
  readonly reject: (error: unknown) => void
  /** Trace context in which the call was made. */
  readonly parent: Context
  /**
   * The event loop turn in which the call was made, which holds the call's start time. Undefined for a retry,
   * because only a call's first attempt is timed and traced.
   */
  readonly turn: EventLoopTurn | undefined
  /** Index of this call among the calls that were made in the same event loop turn. */
  readonly place: number
  /** The call's span, if it is traced. */
  span: CallTrace | undefined
  /** The trace context that the call carries although it is not sampled. */
  unsampledTrace: string | undefined

  constructor(
    [callee, args, reads, r]: CallRequest,
    caller: Pick<PendingCall, "resolve" | "reject">,
    made: Pick<PendingCall, "parent" | "turn" | "place">,
  ) {
    this.callee = callee
    this.args = args
    this.reads = reads
    this.r = r
    this.resolve = caller.resolve
    this.reject = caller.reject
    this.parent = made.parent
    this.turn = made.turn
    this.place = made.place
    this.span = undefined
  }

  /** Monotonic time at which the call was made. Undefined for a retry. */
  get sinceMs(): number | undefined {
    return this.turn?.startMs
  }

  get type(): string {
    return this.callee.definition.type
  }

  get member(): string {
    return this.callee.member.name
  }

  get key(): string {
    return this.callee.key
  }

  get form(): ValueForm {
    return this.callee.definition.values.wire
  }

  get isLong(): boolean {
    return this.callee.member.isAsynchronous
  }

  get trace(): string | undefined {
    return this.span?.traceContext ?? this.unsampledTrace
  }

  /** The target, arguments and read options of this call, in the form needed to retry it. */
  get request(): CallRequest {
    return [this.callee, this.args, this.reads, this.r]
  }

  settle(outcome: Outcome): void {
    switch (outcome._tag) {
      case "Returned":
        return this.#return(outcome.value)
      case "Threw": {
        const error = actorErrorOf(this.callee, outcome)
        // A split interrupts a whole batch, whether or not its keys have been looked up.
        return this.reject(outcome.code === "Interrupted" ? this.withUnreadKey(error) : error)
      }
      case "Refused": {
        if (outcome.reason === "InvalidArgument" && isKeyConflict(outcome.detail))
          return this.reject(keyConflictErrorOf(this.callee, outcome.detail))
        const error = refusalErrorOf(this.callee, outcome)
        // A transaction's callee may be forbidden too, after the key has been looked up.
        const isUnread = PRECEDES_KEY.has(outcome.reason) && outcome.isUndone !== true
        return this.reject(isUnread ? this.withUnreadKey(error) : error)
      }
    }
  }

  /** Returns the error to report if no replica has looked up the call's idempotency key. */
  withUnreadKey(error: LockstepError): LockstepError {
    return hasIdempotencyKey(this.args) ? withUnreadKey(error) : error
  }

  #return(value: CanonicalValue): void {
    try {
      this.resolve(decodeResult(this.callee.member, value))
    } catch (cause) {
      this.reject(cause)
    }
  }
}

/** The refusals that a replica gives without a look at the call's idempotency key. */
const PRECEDES_KEY: ReadonlySet<RefusalReason> = new Set(["Forbidden", "UnknownActor", "UnknownMethod"])

/** The call that has used the key may be the same command, so the error must not advise a new key without a look. */
function keyConflictErrorOf(callee: ActorCallTarget, detail: string): LockstepError {
  const cause = detail.replace(/: give each call its own$/, "")
  const advice = "Check what that call has done before you use a new key"
  return withUnreadKey(new InvalidArgument(describeCallee(callee), `${cause}. ${advice}`))
}

function actorErrorOf(callee: ActorCallTarget, outcome: Outcome & { _tag: "Threw" }): ActorError {
  const { code, data, isUndone } = outcome
  const isUnchanged = isUndone === true || callee.member.kind === "query"
  return new ActorError({
    code,
    data,
    isException: isException(outcome),
    message: `${describeCallee(callee)} ${isUnchanged ? `${isException(outcome) ? "failed" : "refused"}: ${code}` : `failed: ${code}. ${CHANGES_KEPT}`}`,
    tookEffect: isUndone === true ? "no" : "yes",
  })
}

function refusalErrorOf(
  callee: ActorCallTarget,
  { reason, detail, isUndone }: Outcome & { _tag: "Refused" },
): LockstepError {
  switch (reason) {
    case "Postponed": // never reaches the caller: the protocols resend it
    case "Throttled": // never reaches the caller: the protocols fail the call with Overloaded
    case "Moved": // never reaches the caller: the client sends the call to the actor's partition
    case "UnknownActor":
    case "UnknownMethod":
    case "InvalidArgument":
      return new InvalidArgument(describeCallee(callee), detail)
    case "Backlogged":
      return new Overloaded(
        `${describeCallee(callee)}: ${detail}`,
        "The command has changed nothing; retry later. If the backlog consists of messages, `lockstep channels` and `lockstep dead-letters` show them",
      )
    case "Stuck":
      return new ActorError({
        code: reason,
        data: detail,
        message: `${describeCallee(callee)}: ${reason}: ${detail}. This call has changed nothing. Correct the arguments or the code; \`lockstep status\` shows the stack`,
        isDefect: true,
        tookEffect: "no",
      })
    case "Forbidden":
      // Only a transaction is undone by this refusal, and no other caller would fare better.
      return new Forbidden(describeCallee(callee), detail, isUndone && "; add the sender to that list")
    case "SessionExpired":
    case "NumberReused":
      return new SessionExpired(describeCallee(callee))
    case "ResultUnsupported":
    case "ResultTooLarge":
    case "StateUnsupported":
    case "QueryChangedState":
    case "Nondeterminism":
    case "AsyncCommand": {
      const isKept = isUndone !== true && reason !== "StateUnsupported" && reason !== "QueryChangedState"
      const kept = reason.startsWith("Result") ? "Its changes were kept." : CHANGES_KEPT
      const effect = isKept ? kept : "The actor's state is unchanged."
      // Replicas of all versions vote on the detail, so only the client can adapt its wording.
      const queryDetail = detail.replace(/^the command /, "the query ")
      const commandDetail = isUndone
        ? detail.replace("the command was executed, but its", "the command was undone, because its")
        : detail
      return new ActorError({
        code: reason,
        data: detail,
        isDefect: isDefect(reason),
        message: `${describeCallee(callee)}: ${reason}: ${callee.member.kind === "query" ? queryDetail : `${commandDetail}. ${effect}`}`,
        tookEffect: isKept ? "yes" : "no",
      })
    }
  }
}

const CHANGES_KEPT =
  'The state changes that the command made before it threw were kept. To have failed commands undo their changes, remove onError: "keep" from the actor class.'

export function describeCallee(callee: ActorCallTarget): string {
  return `${callee.definition.type}(${JSON.stringify(callee.key)}).${callee.member.name}`
}
