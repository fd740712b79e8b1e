import type { ReplicaId } from "@lockstep/core"
import type { InSyncRemovalReason } from "../../protocol/term.ts"
import type {
  RecordReplicationObserver,
  RecordDeliveryObserver,
  BackupReplicationObserver,
} from "../../protocol/replication-observer.ts"
import type { JournalRecord } from "./record.ts"
import type { Incarnation } from "./term-entry.ts"

/** Maximum number of records traced at once per backup. */
const TRACED_RECORDS_MAX = 8192

/** A traced record that a backup has not yet persisted. */
interface Shipment {
  readonly position: number
  readonly record: RecordReplicationObserver
  /**
   * The tracing span for replicating the record to the backup. Undefined until the record is first sent to
   * that backup.
   */
  observation: RecordDeliveryObserver | undefined
}

/** The traced records that one incarnation of a backup has not yet persisted, in position order. */
interface Outstanding {
  readonly identity: Incarnation
  shipments: Array<Shipment>
  /**
   * Number of entries at the start of `shipments` whose records were already sent to the backup. Resending
   * these records starts no new tracing span.
   */
  begun: number
}

/**
 * Reports to the tracing observer how the records of traced commands propagate to each backup. Holds no state
 * if tracing is off.
 */
export class RecordReplicationTracer {
  readonly #observer: BackupReplicationObserver | undefined
  readonly #outstanding = new Map<ReplicaId, Outstanding>()

  constructor(observer: BackupReplicationObserver | undefined) {
    this.#observer = observer
  }

  /** Starts tracing a new record that must reach these backups. */
  recorded({ position, traces }: JournalRecord, backups: ReadonlyArray<Incarnation>): void {
    const record = this.#observer?.recorded({ position, traces })
    if (record === undefined) return
    for (const identity of backups) {
      this.observeIncarnation(identity)
      const outstanding = this.#outstanding.get(identity.replica) ?? { identity, shipments: [], begun: 0 }
      this.#outstanding.set(identity.replica, outstanding)
      if (outstanding.shipments.length < TRACED_RECORDS_MAX)
        outstanding.shipments.push({ position, record, observation: undefined })
    }
  }

  /**
   * Called when the records up to position `upTo` were sent to a backup. Starts a tracing span for each
   * traced record that was sent to that backup for the first time.
   */
  sent(identity: Incarnation, upTo: number): void {
    const outstanding = this.#of(identity)
    if (outstanding === undefined) return
    const { shipments } = outstanding
    for (; outstanding.begun < shipments.length; outstanding.begun++) {
      const shipment = shipments[outstanding.begun]
      if (shipment === undefined || shipment.position > upTo) return
      shipment.observation = shipment.record.shipped(identity.replica)
    }
  }

  /**
   * Called when a backup has persisted the records up to position `upTo`. Ends the tracing spans for
   * replicating those records to that backup.
   */
  held(identity: Incarnation, upTo: number): void {
    const outstanding = this.#of(identity)
    if (outstanding === undefined) return
    const open = outstanding.shipments.findIndex(({ position }) => position > upTo)
    const held = outstanding.shipments.splice(0, open < 0 ? outstanding.shipments.length : open)
    outstanding.begun = Math.max(0, outstanding.begun - held.length)
    for (const { observation } of held) observation?.end("held")
    if (outstanding.shipments.length === 0) this.#outstanding.delete(identity.replica)
  }

  /**
   * Notes the current incarnation of a backup. Ends the tracing spans for records sent to an earlier process
   * of that backup, because that process will never acknowledge them.
   */
  observeIncarnation(identity: Incarnation): void {
    const outstanding = this.#outstanding.get(identity.replica)
    if (outstanding !== undefined && outstanding.identity.incarnation !== identity.incarnation)
      this.left(outstanding.identity, "restarted")
  }

  /** Ends the open tracing spans for replication to a backup that has left the in-sync set. */
  left(identity: Incarnation, why: InSyncRemovalReason): void {
    const outstanding = this.#of(identity)
    if (outstanding === undefined) return
    this.#outstanding.delete(identity.replica)
    for (const { observation } of outstanding.shipments) observation?.end(why)
  }

  /** Ends the open tracing spans for replication to all backups. Called when the primary's term ends. */
  end(why: InSyncRemovalReason): void {
    for (const { identity } of this.#outstanding.values()) this.left(identity, why)
  }

  #of({ replica, incarnation }: Incarnation): Outstanding | undefined {
    const outstanding = this.#outstanding.get(replica)
    return outstanding?.identity.incarnation === incarnation ? outstanding : undefined
  }
}
