import type { ReplicaId } from "@lockstep/core"
import type { DepartureReason } from "./term.ts"

/** Observes the replication of traced commands to the backups, without affecting it. */
export interface ShipmentObserver {
  /**
   * Called when the primary has recorded the result of commands at `position`. `traces` are the W3C
   * traceparents of the traced ones. Returns undefined if the record is of no interest.
   */
  recorded(record: {
    readonly position: number
    readonly traces: ReadonlyArray<string>
  }): RecordObservation | undefined
}

/** Observes one record until every in-sync backup has it. */
export interface RecordObservation {
  /** Called when the record is first sent to this backup. */
  shipped(backup: ReplicaId): ShipmentObservation
}

/** Observes the delivery of one record to one backup. */
export interface ShipmentObservation {
  /**
   * Called once: with `"held"` when the backup has persisted the record, or with the reason why the primary
   * stopped waiting.
   */
  end(how: "held" | DepartureReason): void
}
