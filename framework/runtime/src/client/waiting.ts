import { type Callee, decodeResult } from "@lockstep/actor"
import {
  ActorError,
  type Canonical,
  Forbidden,
  InvalidArgument,
  type LockstepError,
  type Outcome,
  SessionExpired,
  type Slice,
} from "@lockstep/core"
import type { Reads, Submission } from "@lockstep/replication"
import type { Context } from "@opentelemetry/api"
import type { WatchedCall } from "../telemetry/traces/calls.ts"
import type { OverlookedCalls } from "../telemetry/traces/unsampled/unsampled.ts"

/** What is called, with which arguments, what it may miss where it is a query that one replica executes, and how many replicas it reads. */
export type Request = readonly [callee: Callee, args: Slice, reads: Reads | undefined, r?: number | undefined]

/** The turn of the event loop in which calls were made: one object for all of them. */
export interface Turn {
  readonly startMs: number
  /** Those that are not sampled, where there are any. */
  overlooked: OverlookedCalls | undefined
  /** Whether anybody may see them in a trace. */
  readonly isTraced: boolean
}

/** A call that somebody waits for: one object, from where it is made to where it is settled. (A thousand wait at a time: what they take in memory shows.) */
export class Waiting implements Submission {
  readonly callee: Callee
  readonly args: Slice
  readonly reads: Reads | undefined
  readonly r: number | undefined
  readonly resolve: (value: unknown) => void
  readonly reject: (error: unknown) => void
  /** Where it was made. */
  readonly parent: Context
  /** Undefined where it was measured before. */
  readonly turn: Turn | undefined
  /** Among the calls of that turn. */
  readonly place: number
  /** Where it is traced. */
  span: WatchedCall | undefined

  constructor(
    [callee, args, reads, r]: Request,
    caller: Pick<Waiting, "resolve" | "reject">,
    made: Pick<Waiting, "parent" | "turn" | "place">,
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

  /** When it was made. */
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

  get isLong(): boolean {
    return this.callee.member.isAsynchronous
  }

  get trace(): string | undefined {
    return this.span?.travels
  }

  /** As it was made, to be made again. */
  get request(): Request {
    return [this.callee, this.args, this.reads, this.r]
  }

  settle(outcome: Outcome): void {
    switch (outcome._tag) {
      case "Returned":
        return this.#return(outcome.value)
      case "Threw":
        return this.reject(thrown(this.callee, outcome))
      case "Refused":
        return this.reject(refusal(this.callee, outcome))
    }
  }

  #return(value: Canonical): void {
    try {
      this.resolve(decodeResult(this.callee.member, value))
    } catch (cause) {
      this.reject(cause)
    }
  }
}

function thrown(callee: Callee, { code, data, isUndone }: Outcome & { _tag: "Threw" }): ActorError {
  const isUnchanged = isUndone === true || callee.member.kind === "query"
  return new ActorError({
    code,
    data,
    message: `${target(callee)} ${isUnchanged ? `refused: ${code}` : `failed: ${code}. ${KEPT}`}`,
    tookEffect: isUndone === true ? "no" : "yes",
  })
}

function refusal(callee: Callee, { reason, detail, isUndone }: Outcome & { _tag: "Refused" }): LockstepError {
  switch (reason) {
    case "Postponed": // the protocols send it again, and tell nobody
    case "UnknownActor":
    case "UnknownMethod":
    case "InvalidArgument":
      return new InvalidArgument(target(callee), detail)
    case "Forbidden":
      return new Forbidden(target(callee), detail)
    case "SessionExpired":
    case "NumberReused":
      return new SessionExpired(target(callee))
    case "ResultUnsupported":
    case "ResultTooLarge":
    case "StateUnsupported":
    case "QueryChangedState":
    case "Nondeterminism":
    case "AsyncCommand": {
      const isKept = isUndone !== true && reason !== "StateUnsupported" && reason !== "QueryChangedState"
      const effect = isKept ? KEPT : "The state is as it was before the call."
      return new ActorError({
        code: reason,
        data: detail,
        message: `${target(callee)}: ${reason}: ${detail}${callee.member.kind === "query" ? "" : `. ${effect}`}`,
        tookEffect: isKept ? "yes" : "no",
      })
    }
  }
}

const KEPT =
  'Any changes that it made before the error were kept; onError: "rollback" on the class undoes them.'

function target(callee: Callee): string {
  return `${callee.definition.type}(${JSON.stringify(callee.key)}).${callee.member.name}`
}
