import type { ReplicaId } from "@lockstep/core"
import type { InSyncRemovalReason } from "./term.ts"

/** Observes the replication of traced commands to the backups, without affecting it. */
export interface BackupReplicationObserver {
  /**
   * Called when the primary has created the replication record at `position` for commands that it executed.
   * `traces` holds the W3C traceparent of each traced command. Returns an observer for that record, or
   * undefined to ignore it.
   */
  recorded(record: {
    readonly position: number
    readonly traces: ReadonlyArray<string>
  }): RecordReplicationObserver | undefined
}

/** Observes one record until every in-sync backup has it. */
export interface RecordReplicationObserver {
  /** Called when the record is first sent to this backup. */
  shipped(backup: ReplicaId): RecordDeliveryObserver
}

/** Observes the delivery of one record to one backup. */
export interface RecordDeliveryObserver {
  /**
   * Called once, when the primary stops waiting for this backup. `how` is `"held"` if the backup has
   * persisted the record. Otherwise `how` is the reason why the backup left the in-sync set.
   */
  end(how: "held" | InSyncRemovalReason): void
}
