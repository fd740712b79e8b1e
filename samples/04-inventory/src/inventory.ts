import { type ActorContext, ActorError, Command, primaryBackup, Query, Replicated } from "lockstep"
import { carrier } from "./carrier.ts"

/** The settings that decide when a write is acknowledged, and therefore what a failover can lose. */
export const REPLICATIONS = ["synchronous", "semi-synchronous", "asynchronous"] as const
export type Replication = (typeof REPLICATIONS)[number]

export interface Reservation {
  /** Also the ID of the carrier's booking. */
  readonly id: string
  /** Sequence number within the item, starting at 1. */
  readonly number: number
  /** The replica that made the reservation. `atMs` comes from its clock. */
  readonly by: string
  readonly atMs: number
}

/**
 * Returns the actor class for one item's stock. Each reservation books a shipment with an external carrier.
 */
export function inventoryOf(replication: Replication) {
  @Replicated({ name: "inventory/Item", mode: primaryBackup({ replication }) })
  class Item {
    inStock = 100_000
    reservations: Array<Reservation> = []

    /**
     * Reserves one unit. It may await another service and read the clock, because only the primary executes
     * it and backups receive the resulting state. No other command runs on this item while it waits.
     */
    @Command()
    async reserve(context: ActorContext): Promise<Reservation> {
      if (this.inStock === 0) throw new ActorError("SoldOut")
      const { id } = context
      // If the primary dies right after this line, there is a booking but no reservation. A retry has the
      // same ID, so nothing is booked twice.
      await carrier().book(id)
      this.inStock -= 1
      const by = process.env["LOCKSTEP_REPLICA"] ?? "nobody"
      const reservation = { id, number: this.reservations.length + 1, by, atMs: Date.now() }
      this.reservations.push(reservation)
      return reservation
    }

    @Query()
    reserved(): ReadonlyArray<Reservation> {
      return this.reservations
    }
  }
  return Item
}
