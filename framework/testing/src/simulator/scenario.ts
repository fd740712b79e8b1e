import type { SessionLimits } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import type { Breakage } from "../faults/breakage.ts"
import type { Fault } from "../faults/faults.ts"
import type { NetworkRates } from "../cluster/network.ts"

/** What a run is for. */
export type Purpose =
  /** At most f replicas are faulty at a time: every answer is right, and everybody is answered. */
  | "survive"
  /** More than f replicas are wrong: errors are fine, wrong answers are not. */
  | "exceed"
  /** The log breaks its promises: those who can notice halt, and no answer is wrong. */
  | "broken-log"

/** All that a run depends on. Drawn from a seed; shrinking takes things out. Each mode adds what only its worlds have. */
export interface Scenario {
  readonly seed: number
  /** The kind of a simulated mode. */
  readonly mode: string
  readonly purpose: Purpose
  /** How many replicas may be faulty at a time. */
  readonly faults: number
  readonly workload: string
  readonly clients: number
  readonly callersPerClient: number
  readonly operations: number
  /** How long operations and faults go on, virtual milliseconds. */
  readonly durationMs: number
  readonly network: NetworkRates
  readonly events: ReadonlyArray<Fault>
  readonly brokenLog: Breakage | undefined
  readonly deadlineMs: number
  readonly windowMax: number
  readonly sessionLimits: SessionLimits
  /** 0: no checkpoints. */
  readonly checkpointEveryBatches: number
  /** Entries that are left below a checkpoint that f+1 replicas hold; none are truncated where it is infinite. */
  readonly truncationMargin: number
  /** Bytes of actors that stay in memory although they are on the disk. */
  readonly actorBytesMax: number
  /** Replicas that have no vote at first, and that no roster names. */
  readonly spares: number
  /** When they start. */
  readonly sparesFromMs: number
  readonly changes: ReadonlyArray<MembershipChange>
  /** How much quicker time passes for commands than for messages and faults. Default: as quick. */
  readonly timeRate?: number
}

/** An operator changes who votes. */
export interface MembershipChange {
  readonly kind: (typeof MEMBERSHIP_CHANGES)[number]
  readonly atMs: number
  /** Who loses the vote, by index; anybody where nothing is said. */
  readonly target: number | undefined
  /** How long it takes, after the log has it, until callers can read of it. */
  readonly copiedAfterMs: number
  /** Another operator wants something else, at the same moment. */
  readonly isContested: boolean
}

export const MEMBERSHIP_CHANGES = ["replace", "add", "remove"] as const

/** What is not left to the seed. */
export interface ScenarioLimits {
  /** The kind of a simulated mode. Default: the first one. */
  readonly mode?: string
  readonly workload?: string
  readonly purpose?: Purpose
  readonly operations?: number
  /** Code does not change on the way: a model of one build judges the answers. */
  readonly oneBuild?: boolean
  /** Those of the mode, as a class states them. */
  readonly rules?: ReplicationMode["rules"]
}
