import { type ActorClass, Command, primaryBackup, Query, Replicated, stateMachine } from "lockstep"
import type { ReplicationMode } from "@lockstep/replication"

/** The workload of all contenders: one number per key. */
export interface Counter {
  add(amount: number): number
  read(): number
}

/** The modes for three replicas, by their names in the tables. */
export const MODES = {
  "state machine": stateMachine({ faults: 1, faultModel: "byzantine" }),
  synchronous: primaryBackup({ replication: "synchronous" }),
  "semi-synchronous": primaryBackup({ replication: "semi-synchronous", acknowledgements: 1 }),
  asynchronous: primaryBackup({ replication: "asynchronous" }),
} satisfies Readonly<Record<string, ReplicationMode>>

export type ModeName = keyof typeof MODES

/** Returns the counter class in this mode. */
export function counterOf(mode: ReplicationMode): ActorClass<Counter> {
  @Replicated({ name: "bench/Counter", version: 1, mode })
  class ReplicatedCounter implements Counter {
    value = 0

    @Command()
    add(amount: number): number {
      this.value += amount
      return this.value
    }

    @Query()
    read(): number {
      return this.value
    }
  }
  return ReplicatedCounter
}

export const Voted = counterOf(MODES["state machine"])

/** The environment variable that selects a replica process's mode. */
export const MODE = "BENCH_MODE"

const [, mode = MODES["state machine"]] =
  Object.entries(MODES).find(([name]) => name === process.env[MODE]) ?? []

export const actors = [counterOf(mode)]
