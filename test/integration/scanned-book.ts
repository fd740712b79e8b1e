import { type ActorContext, Command, primaryBackup, Query, Replicated, stateMachine, Table } from "lockstep"

class Pages {
  lines = new Table<number, string>()

  cover = ""

  /** Stores 600 kB in an ordinary field, and returns the size before. */
  @Command()
  paint(): number {
    const { length } = this.cover
    this.cover = `${length}`.padEnd(600_000, ".")
    return length
  }

  /** Writes 600 kB. */
  @Command()
  scan(): void {
    for (let i = 0; i < 160; i++) this.lines.set(this.lines.size, "a scanned page".padEnd(3900, "."))
  }

  @Command()
  scanAll(count: number, context: ActorContext): void {
    for (let i = 0; i < count; i++) context.send(this.constructor as typeof Book, `b${i}`).scan()
  }

  @Query()
  size(): number {
    return this.lines.size
  }
}

@Replicated({ name: "Book", mode: stateMachine({ faults: 0, faultModel: "crash" }), messaging: true })
export class Book extends Pages {}

@Replicated({
  name: "PrimaryBook",
  mode: primaryBackup({ replication: "synchronous", replicas: 2, inSyncMin: 1, timing: { leaseMs: 10_000 } }),
  messaging: true,
})
export class PrimaryBook extends Pages {}

export const actors = [process.env["BOOK"] === "PrimaryBook" ? PrimaryBook : Book]
