import type { Salvage, UncaughtError } from "@lockstep/actor"
import type { CanonicalValue, Digest, ReplicaId, Roster } from "@lockstep/core"
import type { ReplicaRole } from "./status.ts"
import type { PrimaryLifecycleEvent, TermStarted } from "./term.ts"
import { type StuckRecord } from "./stuck.ts"

/**
 * An event that a replica reports to operators. It is purely informational: the I/O layer publishes it and
 * takes no other action.
 */
export type ReplicaEvent =
  /** A new roster has taken effect. */
  | ({ readonly event: "membership"; readonly role: ReplicaRole } & Roster)
  /** The group has switched to a new build. */
  | ({ readonly event: "build" } & BuildActivationReport)
  /**
   * The replica has stopped executing commands, for example because the group has switched to another build.
   * `detail` gives the reason. The replica continues to report its status.
   */
  | { readonly event: "waits"; readonly detail: string }
  /** All voters have attested the checkpoint at `seq`, and no quorum of them has the same state. */
  | { readonly event: "state-disputed"; readonly seq: number }
  /** The voters that execute disagree, so this one executes the entries after the checkpoint at `seq` again. */
  | { readonly event: "recomputing"; readonly seq: number }
  /** A command threw an unexpected error. */
  | ({ readonly event: "actor-threw" } & UncaughtError)
  | ({ readonly event: "salvaged" } & Salvage)
  /** The group has skipped an execution at which this replica was stuck. */
  | ({ readonly event: "skipped"; readonly target: string } & Pick<StuckRecord, "seq" | "index" | "cause">)
  /** A new term has started, with a new primary. */
  | ({ readonly event: "term" } & TermStarted)
  | PrimaryLifecycleEvent
  /**
   * A write was lost to a concurrent write with a later timestamp. Reported by the replica that made the lost
   * write.
   */
  | ({ readonly event: "overwritten" } & OverwrittenValue)
  /** A peer's clock is ahead of this replica's by more than `clockErrorMs`. */
  | { readonly event: "clock-ahead"; readonly replica: ReplicaId; readonly aheadMs: number }
  /** A peer runs a version of Lockstep that is too old to take part, and counts as down. */
  | { readonly event: "outdated-replica"; readonly peer: string; readonly detail: string }
  | ({ readonly event: "replica-slow" } & SlowReplicaReport)
  /** A replica that was slow takes its full part again. */
  | { readonly event: "replica-well"; readonly replica: string }
  /** A call has blocked the primary's process. This replica now asks for a lease that lets such a call finish. */
  | { readonly event: "lease-lengthened"; readonly blockedMs: number; readonly leaseMs: number }
  /** A message was refused, or its handler threw. `letter` is the number under which the partition keeps it. */
  | {
      readonly event: "dead-letter"
      readonly letter: number
      /** `<group>:<class>`. */
      readonly sender: string
      /** `<class>/<method>`. */
      readonly target: string
      /** The error's code, or the reason of the refusal. */
      readonly code: string
    }
  /** The channel to the partition `to`, named `<group>/<partition>`, has made no progress for 30 s. */
  | { readonly event: "channel-stalled"; readonly to: string; readonly detail: string }
  /** A stalled channel delivers again. */
  | { readonly event: "channel-resumed"; readonly to: string }

/** A replica's report that it has been clearly slower than another one for some seconds. */
export interface SlowReplicaReport {
  readonly replica: string
  /** `"process"`: the process pauses, and uses little CPU time meanwhile. */
  readonly part: "disk" | "process"
  readonly latencyMs: number
  /** The delay at the fastest other replica. */
  readonly alternativeMs: number
  /** Says what is slow, and what the group does about it. */
  readonly detail: string
}

/** A field value that lost a last-write-wins conflict. */
export interface OverwrittenValue {
  readonly type: string
  readonly key: string
  readonly field: string
  /** The value that was lost. */
  readonly value: CanonicalValue
  /** The replica that wrote the winning value. */
  readonly by: ReplicaId
}

/** Describes a build that has become active in a group. */
interface BuildActivationReport {
  /** Digest of the new build. */
  readonly build: Digest
  /** The new build executes the log entries after this position. */
  readonly since: number
  /** Human-readable differences from the previous build; empty for the first build. */
  readonly differences: ReadonlyArray<string>
}
