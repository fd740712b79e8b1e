import { Command, primaryBackup, Query, Replicated } from "lockstep"
import { setTimeout as sleep } from "node:timers/promises"

const replication = process.env["REPLICATION"] === "asynchronous" ? "asynchronous" : "synchronous"

/** A primary-backup ledger that records entries in order, with an asynchronous command. */
@Replicated({ name: "test/OnceLedger", version: 1, mode: primaryBackup({ replication }) })
export class OnceLedger {
  ids: Array<string> = []

  /** Returns the zero-based index of the entry. */
  @Command()
  async record(id: string): Promise<number> {
    await sleep(1)
    return this.ids.push(id) - 1
  }

  @Query()
  all(): ReadonlyArray<string> {
    return this.ids
  }
}

export const actors = [OnceLedger]
