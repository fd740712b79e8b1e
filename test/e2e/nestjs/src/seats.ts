import { type ActorContext, ActorError, Command, Query, Replicated, stateMachine } from "lockstep"
import { z } from "zod"
import { PRICE } from "./prices"

const notes = new Set<string>()

@Replicated({
  name: "Seats",
  version: 1,
  onError: "rollback",
  mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
})
export class Seats {
  crew = structuredClone({ pilots: ["amelia"], since: new Map([[1, new Date(0)]]) })
  taken = new Map<string, Date>()

  @Command({ args: [z.string().min(1)] })
  book(passenger: string, context: ActorContext): number {
    this.taken.set(passenger, new Date(context.now))
    if (this.taken.size > 2) throw new ActorError("FullyBooked", { price: PRICE })
    return this.taken.size
  }

  @Query()
  passengers(): Array<string> {
    return [...this.taken.keys()]
  }

  @Query()
  echo(value: unknown): unknown {
    return value
  }

  /** Wrong on purpose: reads the machine's clock. */
  @Command()
  readClock(): number {
    return performance.now()
  }

  @Command()
  note(text: string): void {
    notes.add(text)
  }

  /** Wrong on purpose: depends on a variable of the module. */
  @Command()
  countNotes(): number {
    return notes.size
  }
}
