import type { ActorDefinition } from "@lockstep/actor"
import type { Digest, ReplicaId, Roster } from "@lockstep/core"
import type { LogCursorPosition } from "./log.ts"
import type { Handover } from "../split/state.ts"

/** The rows of one bucket (hash partition) of a checkpoint, by id. */
export type BucketRows = ReadonlyMap<string, Uint8Array>

/**
 * How a mode turns its checkpoints into a backup, and a backup into the first checkpoint of a new log. See
 * docs/internals/decisions/0024-a-restore-seeds-a-new-log.md.
 */
export interface RestoreRules {
  /** Decodes a checkpoint's header. Throws Malformed. */
  read(header: Uint8Array): CheckpointSummary
  /** Combines the checkpoints of several replicas. Defined only in modes whose replicas differ in state. */
  merge?(headers: ReadonlyArray<Uint8Array>): CheckpointMerge
  /** Prepares a replica's first checkpoint. `header` is the backup's header. */
  seed(header: Uint8Array, target: SeedTarget): SeedCheckpoint
  /** Prepares the first checkpoint of a partition that comes from a split. Defined only in modes that can split. */
  inherit?(handover: Handover, target: ChildTarget): SeedCheckpoint
}

export interface CheckpointSummary {
  /** Position of the last log entry or journal record that the checkpoint includes. */
  readonly position: number
  readonly root: Digest
  /** The term of the last record, in modes with a primary. */
  readonly term?: number
  /** The log's time at the checkpoint, in modes that execute the log. */
  readonly timeNs?: bigint
}

interface CheckpointMerge {
  /** The header of the combined state. Its root digest has no meaning. */
  readonly header: Uint8Array
  /** Combines one bucket. `copies` has the order of the headers. */
  bucket(copies: ReadonlyArray<BucketRows>): BucketRows
}

/** The replica that starts from a backup. */
interface SeedTarget {
  readonly replica: ReplicaId
  readonly roster: Roster
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  /**
   * The cursor at the new log's first entry, which is never executed. Its position is higher than the
   * backup's. Undefined in modes that read no log.
   */
  readonly log: LogCursorPosition | undefined
}

interface ChildTarget extends Pick<SeedTarget, "definitions"> {
  /** The cursor at the first entry of the child's log, which is never executed. */
  readonly log: LogCursorPosition
}

export interface SeedCheckpoint {
  readonly position: number
  /** Whether the replica stores this row. Default: it stores all rows. */
  keeps?(id: string): boolean
  /** Encodes the header, given the root digest of the rows that the replica stores. */
  seal(root: Digest): Uint8Array
}
