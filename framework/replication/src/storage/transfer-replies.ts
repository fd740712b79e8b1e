import type { Digest } from "@lockstep/core"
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

/** Generates the reply messages for a peer's transfer request. */
export function* transferRepliesTo(
  library: CheckpointTransferSource,
  request: TransferRequest,
): Generator<TransferReply> {
  const { seq } = request
  const manifest = library.manifest(seq)
  if (manifest === undefined) return yield { _tag: "Gone", seq }
  if (request._tag === "Manifest") return yield { _tag: "Manifest", ...manifest }
  let sent = 0
  for (const { index, part: first } of request.wanted.slice(0, BUCKETS_PER_REQUEST_MAX)) {
    const bytes = encodeBucket(library.bucket(seq, index))
    const parts = Math.max(1, Math.ceil(bytes.length / TRANSFER_CHUNK_BYTES_MAX))
    if (first >= parts) break // a correct peer never requests this
    for (let part = first; part < parts && sent < TRANSFER_REPLY_BYTES_MAX; part++) {
      const piece = bytes.subarray(part * TRANSFER_CHUNK_BYTES_MAX, (part + 1) * TRANSFER_CHUNK_BYTES_MAX)
      sent += piece.length
      yield { _tag: "Piece", seq, index, part, parts, bytes: piece }
    }
    if (sent >= TRANSFER_REPLY_BYTES_MAX) break
  }
  yield { _tag: "Paused", seq }
}
