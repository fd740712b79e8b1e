import type { ActorCall, CallGate, QuarantinedMethod } from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"

// The interface between a state machine replica and the watchdog of its process.

/** One call, message or step of a run: the position of its log entry, and its number within that entry. */
export interface Execution {
  readonly seq: number
  readonly index: number
}

/** The execution that a replica is running. */
export interface RunningExecution extends Execution, ActorCall {
  /** The number of voters that claim to have finished it. Each of them raises the limits. */
  readonly round: number
  /**
   * No incarnation of this replica has released an entry from this position on, except those that the current one
   * has passed. Undefined if the replica knows no such position.
   */
  readonly provenFrom: number | undefined
  /** The latest incarnations that `provenFrom` accounts for, by name or by an append that has followed them. Default: none. */
  readonly writers?: ReadonlyArray<string> | undefined
}

/** Tells the watchdog what a replica executes. */
export interface ExecutionWatch {
  /** `running` changes with the next execution, so the watchdog must copy what it keeps. */
  begin(running: RunningExecution): void
  /** The entry has no further execution. */
  end(): void
  /** The entry `seq` is a `Lift`, which ends the replica's local quarantine too. */
  lifted?(seq: number): void
}

/**
 * An execution that has exceeded a limit or ended its process, as the watchdog has stored it. While a record with
 * a proof exists, no incarnation has released its entry.
 */
export interface StuckRecord extends RunningExecution {
  readonly cause: "time" | "memory" | "crash"
  readonly stack: string
  /** Whether the build has changed or the limit has been raised since, so that another attempt may succeed. */
  readonly isOutdated: boolean
}

export interface WatchdogOptions {
  readonly watch: ExecutionWatch
  /** The gate of effects, and of queries outside the log. It refuses those in which this replica has been stuck. */
  readonly reads?: CallGate
  /** The records on disk. Undefined if the replica has no disk. */
  readonly records: ReadonlyArray<StuckRecord> | undefined
  /** The `skipped` of the last `ForgetStuck`. */
  readonly skipped?: ReadonlyArray<Execution> | undefined
  /** Whether the last `Abstain` has named an execution. */
  readonly hasAbstained?: boolean | undefined
  /**
   * The `provenFrom` of the previous instance's last status, if that is known: the shell has replaced or stopped it,
   * or it was blocked. Only one instance may receive it, because that instance may release these entries.
   */
  readonly provenFrom?: number | undefined
  /** The `writers` of that status. */
  readonly writers?: ReadonlyArray<string> | undefined
}

/** The log has acknowledged an `Append` of this protocol instance. */
export interface AppendedInput {
  readonly _tag: "Appended"
  readonly seq: number
}

/** Delete the watchdog's records up to the entry `seq`, durably, before carrying out the next output. */
export interface ForgetStuckOutput {
  readonly _tag: "ForgetStuck"
  readonly seq: number
  /**
   * The recent verdicts on this replica's records, to be stored in the same write. A later incarnation must not
   * execute them, even if a stale server hides the end of the log from it.
   */
  readonly skipped: ReadonlyArray<Execution>
}

/**
 * Store durably, before carrying out the next output, that the replica abstains on this execution. Undefined once the
 * log has replaced that statement.
 */
export interface AbstainOutput {
  readonly _tag: "Abstain"
  readonly execution: Execution | undefined
}

/** Pass these methods, in place of the previous ones, to all partitions of the group that this replica hosts. */
export interface ShareQuarantineOutput {
  readonly _tag: "ShareQuarantine"
  readonly methods: ReadonlyArray<QuarantinedMethod>
}

/** The methods of the last `ShareQuarantine` of each partition that this replica hosts. */
export interface SharedQuarantineInput {
  readonly _tag: "SharedQuarantine"
  readonly methods: ReadonlyArray<QuarantinedMethod>
}

export type StuckInput = AppendedInput | SharedQuarantineInput
export type StuckOutput = ForgetStuckOutput | AbstainOutput | ShareQuarantineOutput

/** The execution before which a replica has stopped. */
export interface StuckStatus extends Execution, ActorCall, Pick<StuckRecord, "cause" | "stack"> {
  /** The replicas that have yet to state that they are stuck there. */
  readonly missing: ReadonlyArray<ReplicaId>
  /** The replicas that have stated it, but may have finished the entry before a restart. */
  readonly unproven: ReadonlyArray<ReplicaId>
  /** The voters that claim to have finished it. */
  readonly finished: ReadonlyArray<ReplicaId>
}

/** A method in quarantine, with the last stack that this replica has seen, if any. */
export interface QuarantineStatus extends QuarantinedMethod {
  readonly stack?: string | undefined
}

export function isSameExecution(a: Execution, b: Execution): boolean {
  return a.seq === b.seq && a.index === b.index
}

export function includesExecution(executions: ReadonlyArray<Execution>, wanted: Execution): boolean {
  return executions.some((one) => isSameExecution(one, wanted))
}

export function compareExecutions(a: Execution, b: Execution): number {
  return a.seq - b.seq || a.index - b.index
}

/** Returns the name by which operators refer to an execution. */
export function formatExecution({ seq, index }: Execution): string {
  return `${seq}/${index}`
}

/** Completes the sentence "The call has …". */
export function describeStuckCause(cause: StuckRecord["cause"]): string {
  return cause === "crash"
    ? "ended its process twice, as one huge allocation or a native module can"
    : `exceeded the limit of ${cause}`
}
