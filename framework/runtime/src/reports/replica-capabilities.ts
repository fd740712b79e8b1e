import type { ReplicaReport } from "./replica-report.ts"

/**
 * The features that replicas of earlier versions of Lockstep lack, and how a status report shows each. A command that
 * needs one asks this table, and names the replicas to upgrade. Add a row when a new feature needs every replica.
 */
const REPLICA_CAPABILITIES = {
  /** Since 0.0.2. Also false until the log records an active build, and in modes that record none. */
  BuildCutover: ({ partitions }) => partitions.every(({ build }) => build !== undefined),
  /** Since 0.3.0. On earlier replicas, an override has only the options of its own decorator. */
  Inheritance: ({ inheritsOptions }) => inheritsOptions === true,
  /** Since 0.2.0. Earlier replicas report neither their CPU time nor their busiest actors. */
  Load: ({ usage }) => usage !== undefined,
  /** Since 0.2.0, like `RunActions`. Earlier replicas take the operator's imports and edits for forgeries. */
  OperatorCalls: ({ actsOnRuns }) => actsOnRuns === true,
  /** Since 0.2.0. Earlier replicas host every partition. */
  Placement: ({ followsPlacement }) => followsPlacement === true,
  /** Since 0.1.0. A partition whose log is lost reports nothing about itself. */
  RateLimits: ({ partitions }) =>
    partitions.every((one) => one.rateLimits !== undefined || one.lostLog !== undefined),
  /** Since 0.2.0. Earlier replicas ignore the entry that resumes, restarts or cancels runs. */
  RunActions: ({ actsOnRuns }) => actsOnRuns === true,
  /** Since 0.1.0. Earlier `multiMaster` replicas ignore a new roster. */
  SiteChanges: ({ followsRosters }) => followsRosters === true,
  /** Since 0.2.0. Earlier replicas ignore the entries of a split. */
  Splits: ({ splits }) => splits === true,
  /** Since 0.2.0. Earlier replicas ignore the entries that skip a call or lift a quarantine. */
  StuckCalls: ({ partitions }) =>
    partitions.every((one) => one.quarantine !== undefined || one.lostLog !== undefined),
  /** Since 0.2.0. Earlier replicas ignore placement tags, and cannot read a link to a group that has them. */
  Tags: ({ routesByTags }) => routesByTags === true,
  /** Since 0.1.0. */
  Workflows: ({ workflows }) => workflows !== undefined,
} satisfies Record<string, (report: ReplicaReport) => boolean>

export function replicaSupports(
  report: ReplicaReport,
  capability: keyof typeof REPLICA_CAPABILITIES,
): boolean {
  return REPLICA_CAPABILITIES[capability](report)
}
