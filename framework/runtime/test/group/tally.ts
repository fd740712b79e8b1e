import type { ReplicationMode } from "@lockstep/replication"
import {
  type ActorClass,
  Command,
  lastWriteWins,
  leaderless,
  multiMaster,
  primaryBackup,
  Replicated,
  stateMachine,
} from "lockstep"

export const VOTING = stateMachine({ faults: 1, faultModel: "byzantine" })
export const MERGING = multiMaster({ conflicts: lastWriteWins(), replicas: 3 })
export const SYNCHRONOUS = primaryBackup({ replication: "synchronous" })
export const ASYNCHRONOUS = primaryBackup({ replication: "asynchronous" })
export const QUORUMS = leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() })

/** Returns a counter class with this name and mode. */
export function tally(name: string, mode: ReplicationMode, group?: string): ActorClass<{ add(): number }> {
  @Replicated({ name, version: 1, mode, ...(group !== undefined && { group }) })
  class Tally {
    count = 0

    @Command()
    add(): number {
      return ++this.count
    }
  }
  return Object.defineProperty(Tally, "name", { value: name })
}
