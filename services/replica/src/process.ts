/** Alias of `lockstep/replica`, for code that imports it through this package. */
export {
  type LogLine,
  type PartitionStatus,
  type PartitionTerm,
  ReplicaProcess,
  type ReplicaSettings,
} from "lockstep/replica"
