import { Command, lastWriteWins, leaderless, primaryBackup, Query, Replicated } from "lockstep"

/**
 * The environment variable with `n,r,w`. If it is unset, the replicas are a primary and two synchronous
 * backups.
 */
export const QUORUMS_VARIABLE = "LOCKSTEP_BENCH_QUORUMS"

export interface Register {
  write(value: number): void
  read(): number
}

/** Returns the register class for `"n,r,w"`, or in synchronous primary-backup mode for `""`. */
export function registerOf(quorums: string): new () => Register {
  const [n = 0, r = 0, w = 0] = quorums.split(",").map(Number)
  const mode =
    quorums === ""
      ? primaryBackup({ replication: "synchronous", replicas: 3 })
      : leaderless({ n, r, w, conflicts: lastWriteWins() })

  @Replicated({ name: "bench/Register", version: 1, mode })
  class Replica implements Register {
    value = 0

    @Command()
    write(value: number): void {
      this.value = value
    }

    @Query()
    read(): number {
      return this.value
    }
  }
  return Replica
}

export const actors = [registerOf(process.env[QUORUMS_VARIABLE] ?? "")]
