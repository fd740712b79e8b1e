import type { ActorLogLine } from "./logger.ts"
import type { ReceivedMessage } from "./messaging.ts"
import { isSampled } from "./trace-context.ts"

export { type ActorLogger, type ActorLogLine, createLogger } from "./logger.ts"
export type { LogFields, LogValue } from "./log-fields.ts"

/** Identifies a running command in logs and reports. */
export interface CommandIdentity {
  readonly type: string
  readonly member: string
  readonly key: string
  /** The command's log position. 0 in modes where one replica executes, because no position is assigned yet. */
  readonly seq: number
  /** The command's `context.id`. */
  readonly id: string
  /** The id of the calling client. Meaningless for a message. */
  readonly client: string
  /** Set if the command handles a message or a timer. */
  readonly message?: ReceivedMessage | undefined
  /** Set for a workflow's own code, which runs outside any command: its run's trace context, which may be empty. */
  readonly runTrace?: string
}

/** Describes a traced command to a `CommandObserver`. */
export interface TracedCommand extends CommandIdentity {
  /**
   * Trace context: the sender's W3C traceparent, optionally followed by lines that only the tracer reads. Empty
   * if the sender sent none.
   */
  readonly trace: string
  /**
   * The time at which the log stored the command, in milliseconds since the Unix epoch. Undefined if it
   * bypassed the log.
   */
  readonly orderedMs: number | undefined
  /**
   * Set only in modes where a single replica executes each call. `"command"` if the call's batch may change
   * actors, `"query"` if it is read-only.
   */
  readonly kind?: "command" | "query"
}

/** Hooks for tracing commands while they run. An observer never affects outcomes. */
export interface CommandObserver {
  begin(command: TracedCommand): CommandTraceHandle
  /**
   * Begins a call that a transaction makes. `index` is the transaction's place in its batch, unless it handles a message.
   * Returns undefined if the transaction is not traced.
   */
  beginCall?(call: CommandIdentity, index: number | undefined): CommandTraceHandle | undefined
  /** True while the observer counts calls, and wants to see some that are not traced. */
  readonly isWatching?: boolean
  /** Counts a call while `isWatching`. Returns true if the observer wants to see it. */
  count?(type: string, key: string, member: string, orderedMs: number | undefined): boolean
  /** Receives a line of `context.log`. `handle` is needed only outside {@link CommandTraceHandle.run}. */
  log?(command: CommandIdentity, line: ActorLogLine, handle?: CommandTraceHandle): void
  /** Receives an exception that is not an ActorError. `handle` is as for `log`. */
  threw?(command: CommandIdentity, error: unknown, handle?: CommandTraceHandle): void
  /** Receives an operator's import or edit of one actor. `edited` lists the fields that an edit has changed. */
  written?(
    actor: { readonly type: string; readonly key: string },
    write: { readonly isNew: boolean; readonly edited?: ReadonlyArray<string> },
  ): void
  /**
   * Called before the batch at log position `seq` executes, even if the batch is not traced. `orderedMs` is
   * the time at which the log stored the batch, in milliseconds since the Unix epoch.
   */
  batchBegins?(seq: number, orderedMs: number): void
  /**
   * Called after a batch has executed, with its encoded outcomes and their count. The observer may keep
   * `outcomes` without copying it.
   */
  batchEnds?(outcomes: Uint8Array, count: number): void
  /** Receives the progress of a sampled run. */
  progressed?(run: TracedRun, progress: RunProgress): void
  /**
   * Runs a command that is neither sampled nor under the determinism guard. Its outgoing calls inherit `trace`. Must
   * call `command` once, synchronously.
   */
  runUntraced<Result>(command: () => Result, trace?: string): Result
}

/** A run, with the trace context of the command that started it. */
export interface TracedRun extends Pick<TracedCommand, "type" | "member" | "key" | "trace"> {
  readonly token: string
  readonly startedMs: number
}

/** A step of a run that has ended. */
export interface TracedStep {
  readonly number: number
  readonly kind: string
  readonly target: string
  readonly isUndo: boolean
  readonly startedMs: number
  /** The code of the error with which it has ended. */
  readonly error: string | undefined
}

export type RunProgress =
  /** Step 0 is the run itself. */
  | { readonly _tag: "Began"; readonly step: number }
  /** `cause` is the trace context of the command after which the step has ended, if there is one. */
  | { readonly _tag: "StepEnded"; readonly step: TracedStep; readonly cause?: string | undefined }
  | {
      readonly _tag: "Ended"
      readonly id: string
      readonly state: string
      readonly error: string | undefined
    }

/** The tracing state of one running command. */
export interface CommandTraceHandle {
  /** The id of the command's span, unique across replicas. Undefined if no span is recorded. */
  readonly span: string | undefined
  /** Calls `command` once, synchronously, inside the command's trace context. */
  run<Result>(command: () => Result): Result
  /** Ends the observation with the command's encoded outcome. */
  end(outcome: Uint8Array): void
}

/**
 * Whether `observer.begin` must see a call. Ask exactly once for each call, because the observer may count it. The
 * arguments are no object, which would cost every call an allocation.
 */
export function isObserved(
  observer: CommandObserver,
  type: string,
  key: string,
  member: string,
  trace: string | undefined,
  orderedMs: number | undefined,
): boolean {
  if (observer.isWatching === true && observer.count?.(type, key, member, orderedMs) === true) return true
  return trace !== undefined && isSampled(trace)
}
