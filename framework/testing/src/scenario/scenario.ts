import type { GroupName, Partition, SessionLimits } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import type { BrokenLogFault } from "./broken-log-fault.ts"
import type { Fault } from "./faults.ts"
import type { NetworkDelayAndFaultRates } from "../cluster/network.ts"
import type { MembershipChange } from "../cluster/operator.ts"

/** The class of faults that a scenario injects, which determines the guarantees to check. */
export type ScenarioPurpose =
  /**
   * The number of faulty replicas stays within what the group is configured to tolerate. Every result must be
   * correct and every caller must be served.
   */
  | "survive"
  /**
   * More replicas are faulty than the group is configured to tolerate. Calls may fail, but must not return
   * wrong results.
   */
  | "exceed"
  /**
   * The log violates its guarantees, for example by losing entries. Every replica that can detect the
   * violation must halt, and no call may return a wrong result.
   */
  | "broken-log"

/**
 * The complete input of a simulated run. The simulator generates a scenario from a seed, and minimises the
 * scenario if the run fails. Each replication mode extends this interface with its own fields.
 */
export interface Scenario {
  readonly seed: number
  /** Name of the replication mode to simulate, such as `"leaderless"`. */
  readonly mode: string
  readonly purpose: ScenarioPurpose
  /** Maximum number of replicas that may be faulty at the same time. */
  readonly faults: number
  readonly workload: string
  readonly clients: number
  readonly callersPerClient: number
  readonly operations: number
  /** Length of the phase with calls and faults, in virtual time. */
  readonly durationMs: number
  readonly network: NetworkDelayAndFaultRates
  readonly events: ReadonlyArray<Fault>
  readonly brokenLog: BrokenLogFault | undefined
  readonly deadlineMs: number
  /** How far a deadline stretches while the log has no leader. If undefined, clients do not notice elections. */
  readonly stretchMs?: number
  readonly windowMax: number
  readonly sessionLimits: SessionLimits
  /** Number of command batches that a replica executes between two checkpoints. 0 disables checkpoints. */
  readonly checkpointEveryBatches: number
  /** Whether execution waits for slow checkpoint writers. Default: the seed decides. */
  readonly hasSlowWriters?: boolean
  /**
   * Number of log entries before a checkpoint that are kept when the log is truncated. The log is truncated
   * only after f+1 replicas have stored the checkpoint, where f is the number of tolerated faulty replicas.
   * `EFFECTIVELY_UNLIMITED` disables truncation.
   */
  readonly truncationMargin: number
  /** Memory budget for caching actors that are already on disk. */
  readonly actorBytesMax: number
  /** Number of extra replicas that are not in the initial roster. */
  readonly spares: number
  /** Time at which the spare replicas start. */
  readonly sparesFromMs: number
  /** The name of the first spare replica. Default: the next of `r0`, `r1` and so on. */
  readonly spareName?: string
  readonly changes: ReadonlyArray<MembershipChange>
  /** The share of reads of the log's metadata that return any earlier roster, until the faults end. Default: 0. */
  readonly staleRosterRate?: number
  /**
   * Speed of the clock that commands read (`context.now`), as a multiple of simulated time. For example, 1000
   * makes that clock advance one second per simulated millisecond. Message delays and faults are not
   * affected. Default: 1.
   */
  readonly timeRate?: number
  /**
   * The time by which the same clock advances in jumps, which avoid the attempts of effects. Replaces `timeRate`
   * for a state machine with workflows.
   */
  readonly spanMs?: number
  /** If true, the classes have tables, and the pages of every stored checkpoint are checked. */
  readonly hasTables?: boolean
  /** The times at which a bit flips in a stored row that no call reads. They come on top of the tolerated faults. */
  readonly coldDamageAtMs?: ReadonlyArray<number>
  /** The replicas that may lie, by index. Only a state machine has any. */
  readonly liars?: ReadonlyArray<{ readonly replica: number }>
  /** If true, the accounts of a group that splits run transactions. */
  readonly hasTransactions?: boolean
  /** Default: the only partition of the group `simulated`. */
  readonly place?: PartitionPlace
}

/** Names the partition that a world simulates. */
export interface PartitionPlace {
  readonly group: GroupName
  readonly partition: Partition
  /** The number of partitions that the group was created with. */
  readonly partitions: number
  readonly tags?: boolean
  readonly logId: string
}

/**
 * Scenario properties that the caller specifies. The simulator generates all other properties from the seed.
 */
export interface ScenarioConstraints {
  /** The `kind` of the mode to simulate. Default: the first of `SIMULATED_MODES`. */
  readonly mode?: string
  readonly workload?: string
  readonly purpose?: ScenarioPurpose
  readonly operations?: number
  /**
   * If true, the scenario has no rolling restart with new code, so that a model of a single code version can
   * check all results.
   */
  readonly oneBuild?: boolean
  /** If true, an operator sets and changes a caller's rate limit. Only the state machine supports this. */
  readonly rateLimited?: boolean
  /** If true, some calls never end, and replicas give up on others wrongly. Only the state machine supports this. */
  readonly stuckCalls?: boolean
  /** If true, replicas start on empty folders, and later get their disks back. Only the four modes support this. */
  readonly unmounted?: boolean
  /** If true, the classes have tables. Only state machines and primary-backup groups support this. */
  readonly tables?: boolean
  /** If true, the classes have transactions. Only state machines support this. */
  readonly transactions?: boolean
  /**
   * The replication options that the simulated class declares, such as quorum sizes. The scenario uses these
   * options instead of randomly generated ones.
   */
  readonly rules?: ReplicationMode["rules"]
}
