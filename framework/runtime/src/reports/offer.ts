import { digest, type Digest } from "@lockstep/core"
import { type ClassShape, isClassShapeArray } from "../classes/class-shape.ts"

/**
 * An operator's request to one replica.
 *
 * - `Inspect` changes nothing.
 * - `Checkpoint` asks for a checkpoint of one partition that includes everything that the replica has now.
 * - `Compact` asks to erase the data of deleted actors from one partition. `seq` is the position of the request
 *   in the log of a state machine.
 * - `Retire` asks a running replica whose log is gone to save its state and stop.
 */
export type OfferRequest =
  | { readonly _tag: "Inspect" | "Retire" }
  | { readonly _tag: "Checkpoint"; readonly partition: number }
  | { readonly _tag: "Compact"; readonly partition: number; readonly seq?: number | undefined }

/** A replica's description of the state that it holds. Operators do not trust a single one. */
export interface Offer {
  /** False for a replica that waits for its group, and has only its files. */
  readonly isRunning: boolean
  /** Number of partitions that the replica has files of. */
  readonly partitions: number
  /** The kind of replication mode. */
  readonly mode: string
  readonly shapes: ReadonlyArray<ClassShape>
  /** Number of actors that the replica holds only until it can pass them to their owners. */
  readonly foreign?: number
  /** For each partition of a running replica, the position of its last durable checkpoint. */
  readonly durable?: ReadonlyArray<number>
  /** The log of the partition that was asked about, or else of the first. Empty if no file names a log. */
  readonly logId?: string
  /** The checkpoints that the replica serves, oldest first. `state` is the digest of the header. */
  readonly checkpoints?: ReadonlyArray<OfferedCheckpoint>
  /** A log position up to which the replica is known to have executed. */
  readonly executed?: number
  /** Why the checkpoints may lack acknowledged writes, as the predicate of a sentence. */
  readonly obstacle?: string
  /** True if this process ran on the files while the log existed, and the log showed that they are its latest. */
  readonly isConfirmed?: boolean
  /** Lockstep 0.3.0 compacts a group only if each running replica says true. */
  readonly compacts?: boolean
  /** After `Compact`, why deleted data may remain. Each reason is the predicate of a sentence. */
  readonly caveats?: ReadonlyArray<string>
}

export interface OfferedCheckpoint {
  readonly seq: number
  readonly state: Digest
}

export function offeredCheckpointOf(kept: {
  readonly seq: number
  readonly header: Uint8Array
}): OfferedCheckpoint {
  return { seq: kept.seq, state: digest(kept.header) }
}

export function isOfferRequest(fields: Readonly<Record<string, unknown>>): fields is OfferRequest {
  const { _tag, partition, seq = 0 } = fields
  if (_tag === "Compact") return Number.isSafeInteger(partition) && Number.isSafeInteger(seq)
  return _tag === "Inspect" || _tag === "Retire" || (_tag === "Checkpoint" && Number.isSafeInteger(partition))
}

export function isOffer(fields: Partial<Record<keyof Offer, unknown>>): fields is Offer {
  const { partitions, mode, shapes, checkpoints = [], caveats = [] } = fields
  return (
    Number.isSafeInteger(partitions) &&
    typeof mode === "string" &&
    isClassShapeArray(shapes) &&
    Array.isArray(caveats) &&
    caveats.every((caveat) => typeof caveat === "string") &&
    Array.isArray(checkpoints) &&
    checkpoints.every((one: Partial<OfferedCheckpoint> | null) => Number.isSafeInteger(one?.seq))
  )
}
