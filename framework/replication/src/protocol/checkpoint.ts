import type { ErasedActor } from "@lockstep/actor"
import { type Digest, type ReplicaId, type StateTree } from "@lockstep/core"

/**
 * Maximum number of commands between two checkpoints. The limit bounds memory use, because changed actors
 * stay in memory until the next checkpoint. All replicas must use the same value.
 */
export const COMMANDS_BETWEEN_CHECKPOINTS_MAX = 250_000
/** The weight of a changed page among those commands. A state machine thus checkpoints about 32 MB of pages at most. */
export const COMMANDS_PER_PAGE = 30
/**
 * A quiet partition takes a checkpoint once this many rows may have been deleted, and then prunes them. Its files
 * could otherwise stay large for ever.
 */
export const DELETED_ROWS_MIN = 32
/**
 * Approximate number of bytes that an entry occupies in the log in addition to its payload and its writer's
 * name.
 */
export const ENTRY_OVERHEAD_BYTES = 48
/**
 * Default number of rows that a replica collects for a checkpoint before it pauses for other work. Collecting
 * this many rows takes about a millisecond.
 */
export const CHECKPOINT_ROWS_PER_STEP = 128
/** While memory is low, a step takes this many times as many rows, so that checkpoints outrun the commands. */
export const LOW_MEMORY_SPEEDUP = 64
/**
 * Number of bucket digests that a checkpoint computes before yielding to other work. A bucket is a hash
 * partition of the rows, so each digest takes longer as the number of actors grows.
 */
export const BUCKET_DIGESTS_PER_STEP = 64
/** The approximate memory of a row beyond its bytes: its id, its buffer object and its entry in a map. */
export const ROW_OVERHEAD_BYTES = 256
/** A replica that has waited this long for the checkpoint's writer is not ready, and says why. */
export const WRITER_WAIT_MS_MAX = 5000
export const WRITER_WAIT_REASON =
  "it executes nothing until its disk has written a checkpoint. Free up space or repair the disk; the replica resumes automatically"
/** Default memory budget, in bytes, for keeping actors in memory that could be reloaded from disk. */
export const RESIDENT_ACTOR_BYTES_MAX = 256 * 1024 * 1024

/** While memory is low, only this share of `unwrittenBytesMax` may wait for the disk, but at least this many bytes. */
const LOW_MEMORY_SHARE = 1 / 4
const LOW_MEMORY_BYTES_MIN = 4 * 1024 * 1024

/** Returns the size of the unwritten changes at which execution waits. They take several times that in memory. */
export function unwrittenBytesMaxNow(options: {
  readonly unwrittenBytesMax?: number
  readonly actorHeadroom?: () => number
}): number {
  const { unwrittenBytesMax: bytes = Infinity, actorHeadroom } = options
  if (bytes <= LOW_MEMORY_BYTES_MIN || (actorHeadroom?.() ?? Infinity) === Infinity) return bytes
  return Math.max(LOW_MEMORY_BYTES_MIN, bytes * LOW_MEMORY_SHARE)
}

/** A complete stored checkpoint: its header, and its rows by id, in any order. */
export interface Checkpoint {
  readonly header: Uint8Array
  readonly rows: Iterable<readonly [id: string, bytes: Uint8Array]>
  /** Set if the replica has just built this checkpoint. `rows` then leaves out the existing actors. */
  readonly index?: CheckpointIndex | undefined
}

/** A summary of a checkpoint's rows, which saves a replica from reading all actors. The protocol takes over the tree. */
export interface CheckpointIndex {
  readonly tree: StateTree
  /** The number of actors, by class. */
  readonly actorCounts: ReadonlyMap<string, number>
}

/** The delta from the previous checkpoint to a new one. A row without bytes is deleted. */
export interface CheckpointChanges {
  readonly seq: number
  readonly header: Uint8Array
  /**
   * Digest of the checkpoint header. It identifies the whole state, because the header contains the root
   * digest of all rows.
   */
  readonly state: Digest
  readonly rows: ReadonlyMap<string, Uint8Array | undefined>
  /** New digests of the buckets that contain the changed rows, by index. */
  readonly buckets: ReadonlyMap<number, Digest>
}

/**
 * Reads the rows of the last checkpoint on this replica's disk, so that they need not all stay in memory.
 * Reads are synchronous and cannot affect determinism: the protocol rejects a row that does not match the
 * checkpoint's digest.
 */
export interface CheckpointReader {
  read(id: string): Uint8Array | undefined
  rows(): Iterable<readonly [id: string, bytes: Uint8Array]>
  /**
   * Returns the ids in one bucket that start with `prefix`. May also return other ids, such as those of deleted
   * rows. Without this method, listing keys reads all `rows()` for each page.
   */
  ids?(bucket: number, prefix: string): Iterable<string>
}

/** A request to a peer for part of its checkpoint. */
export type TransferRequest =
  /** Requests the header of the checkpoint at `seq`, and the digests of all its buckets. */
  | { readonly _tag: "Manifest"; readonly seq: number }
  /** Requests the rows of these buckets, as many as fit into one reply. */
  | { readonly _tag: "Pieces"; readonly seq: number; readonly wanted: ReadonlyArray<BucketRequest> }

/**
 * A request for one bucket (hash partition of a checkpoint's rows). `index` identifies the bucket. A large
 * bucket is sent in parts, and `part` is the first part that the requester is missing.
 */
export interface BucketRequest {
  readonly index: number
  readonly part: number
}

/** A peer's reply to a `TransferRequest`. Untrusted until it is checked against the digests. */
export type TransferReply =
  | {
      readonly _tag: "Manifest"
      readonly header: Uint8Array
      readonly buckets: ReadonlyArray<Digest>
    }
  /**
   * One part of an encoded bucket (hash partition of the checkpoint's rows). A large bucket is split into
   * several parts.
   */
  | {
      readonly _tag: "Piece"
      readonly seq: number
      readonly index: number
      readonly part: number
      readonly parts: number
      readonly bytes: Uint8Array
    }
  /**
   * Marks the end of the peer's reply to one request. The receiver must send a new request for any pieces
   * that it still lacks.
   */
  | { readonly _tag: "Paused"; readonly seq: number }
  /** The peer does not have this checkpoint. */
  | { readonly _tag: "Gone"; readonly seq: number }

/** The verified rows of one bucket, set aside until the whole checkpoint has been fetched. */
export interface StagedBucket {
  readonly digest: Digest
  readonly rows: ReadonlyMap<string, Uint8Array>
}

/**
 * A checkpoint that has been fetched from peers and is ready to be installed. All of its buckets have been
 * verified and put in temporary storage.
 */
export interface StagedCheckpoint {
  readonly seq: number
  readonly header: Uint8Array
  /** The digest of each non-empty bucket (hash partition of the checkpoint's rows), keyed by bucket index. */
  readonly buckets: ReadonlyMap<number, Digest>
}

export type CheckpointInput =
  /**
   * Take a checkpoint of the current state, for a backup. `"log-lost"` means that the replica will never
   * continue on its log: the checkpoint then also includes what no peer has confirmed. A request for a `"split"` may be
   * dropped, and must be repeated. `"split-vote"` asks the voters to compare their states, because no quorum of them
   * has given a call the same result.
   */
  | { readonly _tag: "Checkpoint"; readonly reason: "backup" | "log-lost" | "split" | "split-vote" }
  /**
   * An operator asks a replica with a journal to take a checkpoint that holds neither the data of deleted actors
   * nor a result that is stored now. The replica answers with `Compacted`. A new request replaces an open one.
   */
  | { readonly _tag: "Compact"; readonly id: number }
  /**
   * Reports that the checkpoint from a `Persist` output is on disk. `fetched` is the position of the oldest
   * checkpoint that a peer has recently downloaded from this replica.
   */
  | { readonly _tag: "Persisted"; readonly seq: number; readonly fetched?: number | undefined }
  /**
   * A peer's reply to a checkpoint transfer request. `from` can be forged unless the NATS server's
   * permissions enforce sender names.
   */
  | { readonly _tag: "Answer"; readonly from: ReplicaId; readonly answer: TransferReply }

export type CheckpointOutput =
  /** Write these changes atomically, then report `Persisted`. Repeat a failed write, alone or with later changes. */
  | {
      readonly _tag: "Persist"
      readonly changes: CheckpointChanges
      /** The actors that earlier execution rules have erased. Save them durably first. */
      readonly erased?: ReadonlyArray<ErasedActor>
    }
  /**
   * The checkpoint for `Compact` request `id` is on disk, at journal position `position`. The I/O layer erases
   * all older checkpoints, and the journal up to and including that position. `caveat` says why the replica
   * may still hold deleted data, as the predicate of a sentence.
   */
  | {
      readonly _tag: "Compacted"
      readonly id: number
      readonly position: number
      readonly caveat?: string | undefined
    }
  /** Send a transfer request to a peer, which serves it from its disk. */
  | { readonly _tag: "Request"; readonly to: ReplicaId; readonly request: TransferRequest }
  /**
   * Store this bucket of a peer's checkpoint until all buckets have arrived. `supersedes` says that the peers hold
   * everything in the replica's own state. If the disk has no room for both, the shell may then discard that state,
   * and start a new protocol instance.
   */
  | { readonly _tag: "Stage"; readonly bucket: StagedBucket; readonly supersedes?: boolean }
  /**
   * Replace the replica's stored state with this fully downloaded checkpoint, and start a new protocol
   * instance from the checkpoint. The instance that emitted this output handles no further inputs.
   */
  | {
      readonly _tag: "Install"
      readonly checkpoint: StagedCheckpoint
      /**
       * Log position of the entry that activated this replica's build. Pass it to the new protocol instance
       * as the `takesOverAt` option.
       */
      readonly takesOverAt?: number
    }
