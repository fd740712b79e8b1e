/** Describes a traced command to a `CommandObserver`. */
export interface TracedCommand {
  /** Trace context: the sender's W3C traceparent, optionally followed by lines that only the tracer reads. */
  readonly trace: string
  readonly type: string
  readonly member: string
  readonly key: string
  /**
   * The command's log position. 0 in modes where one replica executes, because no position is assigned yet.
   */
  readonly seq: number
  /**
   * The time at which the log stored the command, in milliseconds since the Unix epoch. Undefined if it
   * bypassed the log.
   */
  readonly orderedMs: number | undefined
  /** Set in modes where one replica executes: `"command"` if the result is stored, `"query"` if not. */
  readonly kind?: "command" | "query"
}

/** Hooks for tracing commands while they run. An observer never affects outcomes. */
export interface CommandObserver {
  begin(command: TracedCommand): CommandObservation
  /**
   * Called before the batch at log position `seq` executes, whether or not it is traced. For `orderedMs`, see
   * `TracedCommand`.
   */
  batchBegins?(seq: number, orderedMs: number): void
  /**
   * Called after a batch has executed, with its encoded outcomes and their count. The bytes may be retained.
   */
  batchEnds?(outcomes: Uint8Array, count: number): void
  /**
   * Runs a command that is neither traced nor under the determinism guard. Must call `command` once,
   * synchronously.
   */
  runUntraced<Result>(command: () => Result): Result
}

/** The tracing state of one running command. */
export interface CommandObservation {
  /** The id of the command's span, unique across replicas. Undefined if no span is recorded. */
  readonly span: string | undefined
  /** Calls `command` once, synchronously, inside the command's trace context. */
  run<Result>(command: () => Result): Result
  /** Ends the observation with the command's encoded outcome. */
  end(outcome: Uint8Array): void
}

/** Whether the traceparent's sampled flag is set. The root of the trace decides this once. */
export function isSampled(trace: string): boolean {
  return (Number.parseInt(trace.slice(53, 55), 16) & 1) === 1
}
