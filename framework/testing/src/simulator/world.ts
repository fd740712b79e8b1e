import type { Roster } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import type { Caller, CallRecord } from "../cluster/caller.ts"
import type { SimulatedClient } from "../cluster/client.ts"
import type { SimulatedDisk } from "../cluster/disk.ts"
import type { SimulatedLog } from "../cluster/log.ts"
import type { Network } from "../cluster/network.ts"
import type { SimulatedOperator } from "../cluster/operator.ts"
import type { SimulatedReplica } from "../cluster/replica.ts"
import type { Scenario } from "./scenario.ts"
import type { Schedule } from "./schedule.ts"
import type { Workload } from "../workloads/workload.ts"

/** All there is in a simulated world, whatever its mode: for whoever disturbs it, and for whoever judges it afterwards. */
export interface World<Of extends Scenario = Scenario> {
  readonly scenario: Of
  readonly workload: Workload
  readonly mode: ReplicationMode
  /** Who votes at first. */
  readonly genesis: Roster
  readonly schedule: Schedule
  readonly network: Network
  readonly log: SimulatedLog
  readonly operator: SimulatedOperator
  readonly replicas: ReadonlyArray<SimulatedReplica>
  /** Of the replicas. */
  readonly disks: ReadonlyArray<SimulatedDisk>
  readonly clients: ReadonlyArray<SimulatedClient>
  readonly callers: ReadonlyArray<Caller>
  readonly records: ReadonlyArray<CallRecord>
  /** Faults that happened, by kind. */
  readonly faults: Readonly<Record<string, number>>
  /** One of them. */
  count(kind: string): void
  /** When the faults stopped. */
  readonly healedAtMs: number
  /** Nobody calls any more. */
  readonly isOver: boolean
  /** How things were when the log broke its promise. */
  readonly breakage: Broken | undefined
}

export interface Broken {
  readonly lastSeq: number
  readonly applied: ReadonlyArray<number>
  readonly transfers: ReadonlyArray<number>
  /** Entries that the log lost. */
  readonly lost: number
}
