import type { Partition } from "@lockstep/core"
import type { HaltReport, OverwrittenValue, ReplicaEvent, ReplicaRole } from "@lockstep/replication"
import { type PrimaryEvent, type TermBegunEvent, withDeprecatedNames } from "./deprecated-names.ts"

/** An operational event from a running replica, delivered to the `onEvent` option of `host()`. */
export type HostEvent =
  /** The replica connected to the log, which holds the entries from `firstSeq` to `lastSeq`. */
  | {
      readonly event: "attached"
      readonly partition: number
      readonly firstSeq: number
      readonly lastSeq: number
    }
  /** The replica has caught up with the state that the group had when it started. */
  | {
      readonly event: "caught-up"
      readonly partition: number
      readonly seq: number
      readonly executed: number
    }
  /** The log is unreachable. The replica keeps trying to reconnect. */
  | { readonly event: "log-away"; readonly partition: number; readonly detail: string }
  /**
   * The log rejects this replica's appends, and will reject callers' too. `detail` is the server's reason.
   * Emitted once until an append succeeds.
   */
  | { readonly event: "log-refuses"; readonly partition: number; readonly detail: string }
  /**
   * The replica stopped executing, because the log or its own data cannot be trusted or used. `reason` and
   * `detail` give the cause.
   */
  | ({ readonly event: "halted"; readonly partition: number } & HaltReport)
  /** The replica started from its own checkpoint instead of replaying the log from the first entry. */
  | { readonly event: "restored"; readonly partition: number; readonly seq: number; readonly actors: number }
  /**
   * The log was truncated past this replica's position, so the replica fetched and installed a checkpoint
   * from its peers.
   */
  | { readonly event: "installed"; readonly partition: number; readonly seq: number; readonly actors: number }
  /** A new roster took effect. `role` says whether this replica is now a voter, a standby or unlisted. */
  | {
      readonly event: "membership"
      readonly partition: number
      readonly epoch: number
      readonly role: ReplicaRole
      readonly voters: ReadonlyArray<string>
      readonly standbys: ReadonlyArray<string>
    }
  /** A different build executes all entries after position `since`. `differences` describes what changed. */
  | {
      readonly event: "build"
      readonly partition: number
      readonly build: string
      readonly since: number
      readonly differences: ReadonlyArray<string>
    }
  /**
   * The replica has paused execution, for example because the log requires a different build. `detail` gives
   * the reason.
   */
  | { readonly event: "waits"; readonly partition: number; readonly detail: string }
  /** A new term began, possibly with a different primary. */
  | ({ readonly event: "reign"; readonly partition: number } & TermBegunEvent)
  /** Events about the current term that only the primary emits. */
  | ({ readonly partition: number } & PrimaryEvent)
  /** A journal write failed. The replica keeps retrying, and acknowledges nothing in the meantime. */
  | { readonly event: "journal-failed"; readonly partition: number; readonly error: string }
  /**
   * The journal had `bytes` torn or corrupt bytes after `position`, which were discarded. This is normal
   * after a power failure.
   */
  | {
      readonly event: "journal-cut"
      readonly partition: number
      readonly position: number
      readonly bytes: number
    }
  /**
   * The replica's disk is new or damaged, and the replica is not ready until it has recovered from its peers.
   * `detail` explains how to override that.
   */
  | { readonly event: "disk-lost"; readonly partition: number; readonly detail: string }
  /**
   * The replica recovered from its peers. If `acceptsDataLoss` is true, it may have skipped peers that held
   * acknowledged writes.
   */
  | { readonly event: "recovered"; readonly partition: number; readonly acceptsDataLoss: boolean }
  /** The replica could not truncate the log. */
  | { readonly event: "truncation-failed"; readonly partition: number; readonly error: string }
  /**
   * `"log-filling"`: the log is 75% full, because nothing truncates it or no entries can be removed yet.
   * `"log-full"`: calls are being rejected, or soon will be.
   */
  | {
      readonly event: "log-filling" | "log-full"
      readonly partition: number
      readonly bytes: number
      readonly bytesMax: number
    }
  /**
   * One NATS server's copy of the log is missing entries. If that server is the stream leader, replicas see
   * gaps in the log.
   */
  | {
      readonly event: "log-damaged"
      readonly partition: number
      readonly server: string
      readonly missing: number
      readonly isLeader: boolean
    }
  /**
   * The log on the current NATS server contradicts what this replica read earlier. The replica reattaches
   * through another server if there is one.
   */
  | ({ readonly event: "log-suspect"; readonly partition: number } & HaltReport)
  /**
   * The replica discards its state and rejoins on probation, because f+1 peers contradict it, they make
   * progress that it cannot, or its disk is damaged. `evidence` is the path of a copy of the discarded state.
   */
  | ({ readonly event: "rejoining"; readonly partition: number; readonly evidence?: string } & HaltReport)
  /** Probation ended: f+1 peers attested the same state as this replica, so it votes again. */
  | { readonly event: "trusted"; readonly partition: number }
  /**
   * The replica's checkpoint belongs to a different log. It was moved to `file`, and the replica starts
   * without it.
   */
  | { readonly event: "put-aside"; readonly partition: number; readonly file: string }
  /**
   * The replica's checkpoint was corrupt and has been deleted. The replica starts from the first log entry.
   */
  | { readonly event: "checkpoint-damaged"; readonly partition: number; readonly error: string }
  /**
   * A checkpoint could not be written, or could not be read for a peer. A failed write is retried with the
   * next checkpoint.
   */
  | { readonly event: "checkpoint-failed"; readonly partition: number; readonly error: string }
  /** Two replicas assigned to the same field concurrently, and this replica's value was overwritten. */
  | ({ readonly event: "overwritten"; readonly partition: number } & OverwrittenValue)
  /** The clock of `replica` is ahead of this replica's by more than the mode allows. */
  | {
      readonly event: "clock-ahead"
      readonly partition: number
      readonly replica: string
      readonly aheadMs: number
    }
  /**
   * The method `target` threw something other than an ActorError. The caller receives only the error's name.
   */
  | { readonly event: "actor-threw"; readonly target: string; readonly seq: number; readonly error: string }
  /**
   * NATS rejected a publish or subscription. Either this replica uses another replica's NATS user, a
   * permission is missing, or a message exceeds `max_payload`.
   */
  | { readonly event: "forbidden"; readonly detail: string }
  /**
   * The group already exists with a setting that differs from the `create` option. The existing setting stays
   * in effect.
   */
  | { readonly event: "group-differs"; readonly detail: string }
  /** The mode or schemas of a class guarantee less than its author may expect. Emitted once, at start. */
  | { readonly event: "mode-warning"; readonly detail: string }
  /**
   * The build digest does not cover some code, such as an import that cannot be resolved. Emitted at start.
   */
  | { readonly event: "build-warning"; readonly detail: string }
  /** An unexpected error stopped the partition: a bug in Lockstep, or a wrong setting. */
  | { readonly event: "failed"; readonly partition: number; readonly error: string }

/** Converts a protocol's event into the public {@link HostEvent}. */
export function hostEventOf(event: ReplicaEvent, partition: Partition): HostEvent {
  switch (event.event) {
    case "term":
      return { ...withDeprecatedNames(event), event: "reign", partition }
    case "in-sync":
    case "serves":
      return { partition, epoch: event.term, ...event }
    case "build":
      return { ...event, partition, build: event.build.slice(0, 8) }
    case "actor-threw":
      return { ...event, error: formatError(event.error) }
    case "membership":
    case "waits":
    case "overwritten":
    case "clock-ahead":
      return { ...event, partition }
  }
}

/** Maximum depth of the `cause` chain to include in an error's text. */
const CAUSES_MAX = 5

/**
 * Formats an error with its causes, because a message like "fetch failed" is useless alone. Omits other
 * properties, which may be large or secret. Accepts any thrown value, even one that cannot be converted to a
 * string.
 */
function formatError(error: unknown, causes = CAUSES_MAX): string {
  try {
    if (!(error instanceof Error)) return String(error)
    const text = String(error.stack ?? error.message)
    return error.cause === undefined || causes === 0
      ? text
      : `${text}\n[cause]: ${formatError(error.cause, causes - 1)}`
  } catch {
    return "(the thrown value cannot be converted to a string)"
  }
}
