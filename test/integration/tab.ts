import { Command, primaryBackup, Replicated } from "lockstep"

// A long lease, so that a busy machine causes no failover.
const mode = primaryBackup({ replication: "synchronous", timing: { leaseMs: 5000 } })

/** A primary-backup running total. */
@Replicated({ name: "test/Tab", version: 1, mode })
export class Tab {
  sum = 0

  @Command()
  add(amount: number): number {
    this.sum += amount
    return this.sum
  }
}
