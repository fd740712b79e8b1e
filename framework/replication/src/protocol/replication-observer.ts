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
   * Called once: with `"held"` when the backup has persisted the record, or with the reason why the primary
   * stopped waiting.
   */
  end(how: "held" | InSyncRemovalReason): void
}
