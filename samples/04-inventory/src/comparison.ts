import type { Booking } from "./carrier.ts"
import type { Term } from "./group.ts"
import type { Replication, Reservation } from "./inventory.ts"

/**
 * Three views of one run: the reservations acknowledged to customers, those that the group holds afterwards,
 * and the carrier's bookings.
 */
export interface Observations {
  readonly replication: Replication
  readonly killed: string
  readonly terms: ReadonlyArray<Term>
  readonly acknowledged: ReadonlyArray<Reservation>
  readonly reserved: ReadonlyArray<Reservation>
  readonly bookings: ReadonlyArray<Booking>
}

/** The differences between the three views. */
export interface Comparison {
  readonly acknowledged: number
  /** Acknowledged reservations that the group has lost. `lossWindow` is the upper bound that it reported. */
  readonly lost: number
  readonly lossWindow: number
  /**
   * Of the reservations that the killed primary acknowledged, the highest surviving number and the lowest
   * lost one. The survivors are a prefix if `lastKept` is below `firstLost`.
   */
  readonly lastKept: number | undefined
  readonly firstLost: number | undefined
  readonly bookings: number
  /** Bookings that were requested more than once and deduplicated by ID. */
  readonly recognised: number
  /** IDs of bookings without a reservation, split by whether the reservation was acknowledged. */
  readonly orphans: {
    readonly acknowledged: ReadonlyArray<string>
    readonly unanswered: ReadonlyArray<string>
  }
  /** The guarantees that were violated. */
  readonly broken: ReadonlyArray<string>
}

export function compare(observations: Observations): Comparison {
  const { acknowledged, reserved, bookings } = observations
  const known = new Set(reserved.map(({ id }) => id))
  const acknowledgedIds = new Set(acknowledged.map(({ id }) => id))
  const booked = new Set(bookings.map(({ id }) => id))
  const lost = [...acknowledgedIds].filter((id) => !known.has(id)).length
  const lossWindow = observations.terms.reduce((sum, term) => sum + term.lossWindow, 0)
  const orphans = [...booked].filter((id) => !known.has(id))
  const before = acknowledged
    .filter(({ by }) => by === observations.killed)
    .toSorted((a, b) => a.number - b.number)
  const lastKept = before.findLast(({ id }) => known.has(id))?.number
  const firstLost = before.find(({ id }) => !known.has(id))?.number
  const guarantees = {
    "synchronous and semi-synchronous groups lose nothing":
      observations.replication === "asynchronous" || lost === 0,
    "no more is lost than was reported": lost <= lossWindow,
    "the killed primary's surviving reservations are a prefix": (lastKept ?? 0) < (firstLost ?? Infinity),
    "nothing is reserved twice": known.size === reserved.length,
    "reservations have the numbers 1, 2, 3, …": reserved.every(({ number }, i) => number === i + 1),
    "every reservation has a booking": reserved.every(({ id }) => booked.has(id)),
  }
  return {
    acknowledged: acknowledgedIds.size,
    lost,
    lossWindow,
    lastKept,
    firstLost,
    bookings: bookings.length,
    recognised: bookings.filter(({ asked }) => asked > 1).length,
    orphans: {
      acknowledged: orphans.filter((id) => acknowledgedIds.has(id)),
      unanswered: orphans.filter((id) => !acknowledgedIds.has(id)),
    },
    broken: Object.entries(guarantees).flatMap(([guarantee, holds]) => (holds ? [] : [guarantee])),
  }
}
