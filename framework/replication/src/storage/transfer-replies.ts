import { type Digest, STATE_TREE_BUCKET_COUNT } from "@lockstep/core"
import { encodeBucket } from "./bucket.ts"
import type { TransferReply, TransferRequest } from "../protocol/checkpoint.ts"

// The serving side of a state transfer: builds replies from a checkpoint on disk, without affecting protocol
// state.

/**
 * Maximum number of checkpoint bytes in one transfer message. Stays below the default NATS message limit of 1
 * MB.
 */
const TRANSFER_CHUNK_BYTES_MAX = 256 * 1024
/**
 * Approximate limit on the checkpoint bytes sent in reply to one request, so that the requesting peer is not
 * flooded.
 */
const TRANSFER_REPLY_BYTES_MAX = 4 * 1024 * 1024

/**
 * Maximum number of checkpoint buckets that a replica serves per request. It ignores any further buckets in
 * the request, to limit the time spent reading from disk.
 */
export const BUCKETS_PER_REQUEST_MAX = 512

/** Read access to the stored checkpoints that a replica serves to its peers. */
export interface CheckpointTransferSource {
  /** Returns the header and bucket digests of the checkpoint at `seq`, if it is still stored. */
  manifest(seq: number): { readonly header: Uint8Array; readonly buckets: ReadonlyArray<Digest> } | undefined
  /** Returns the rows of one bucket of the checkpoint at `seq`. */
  bucket(seq: number, index: number): ReadonlyMap<string, Uint8Array>
}

/**
 * Generates the reply messages for a peer's transfer request. Leaves out the buckets that `mayServe` rejects, and then
 * also the closing `Paused`. The peer thus asks again only after its timeout, which leaves time for a repair.
 */
export function* transferRepliesTo(
  library: CheckpointTransferSource,
  request: TransferRequest,
  mayServe: (index: number, rows: ReadonlyMap<string, Uint8Array>) => boolean = () => true,
): Generator<TransferReply> {
  const { seq } = request
  const manifest = library.manifest(seq)
  if (manifest === undefined) return yield { _tag: "Gone", seq }
  if (request._tag === "Manifest") return yield { _tag: "Manifest", ...manifest }
  let [sent, isComplete] = [0, true]
  for (const { index, part: first } of request.wanted.slice(0, BUCKETS_PER_REQUEST_MAX)) {
    if (index >= STATE_TREE_BUCKET_COUNT) break
    const rows = library.bucket(seq, index)
    if (!mayServe(index, rows)) {
      isComplete = false
      continue
    }
    const bytes = encodeBucket(rows)
    const parts = Math.max(1, Math.ceil(bytes.length / TRANSFER_CHUNK_BYTES_MAX))
    if (first >= parts) break // a correct peer never requests this
    for (let part = first; part < parts && sent < TRANSFER_REPLY_BYTES_MAX; part++) {
      const piece = bytes.subarray(part * TRANSFER_CHUNK_BYTES_MAX, (part + 1) * TRANSFER_CHUNK_BYTES_MAX)
      sent += piece.length
      yield { _tag: "Piece", seq, index, part, parts, bytes: piece }
    }
    if (sent >= TRANSFER_REPLY_BYTES_MAX) break
  }
  if (isComplete) yield { _tag: "Paused", seq }
}
