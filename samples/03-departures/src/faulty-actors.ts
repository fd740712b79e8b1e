import { Command, Query, Replicated } from "lockstep"
import { Airport, type Board, type Flight } from "./airport.ts"

/**
 * A deliberately buggy version of `Airport`, run by one replica. For flights in the periods in FAULTY_PERIODS
 * (`from..to,from..to`), it returns a count that is too high by one. The client and the other replicas are
 * not told about the bug.
 */
@Replicated({ name: "departures/Airport" })
class FaultyAirport extends Airport {
  @Command()
  override depart(flight: Flight): number {
    const departures = super.depart(flight)
    return isFaulty(flight.date) ? departures + 1 : departures
  }

  @Query()
  override board(): Board {
    return super.board()
  }
}

export const actors = [FaultyAirport]

const periods = (process.env["FAULTY_PERIODS"] ?? "")
  .split(",")
  .filter((period) => period !== "")
  .map((period) => period.split(".."))

function isFaulty(date: string): boolean {
  return periods.some(([from = "", to = ""]) => date >= from && date < to)
}
