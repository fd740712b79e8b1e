import type { ReplicationMode } from "@lockstep/replication"
import { type ActorClass, Command, Replicated } from "lockstep"

/** A counter. `tallyOf` returns its class for a given mode. */
export interface Tally {
  add(amount: number): number
}

export function tallyOf(mode: ReplicationMode): ActorClass<Tally> {
  @Replicated({ name: "test/Tally", version: 1, mode })
  class ReplicatedTally implements Tally {
    count = 0

    @Command()
    add(amount: number): number {
      this.count += amount
      return this.count
    }
  }
  return ReplicatedTally
}
