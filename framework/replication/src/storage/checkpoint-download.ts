import {
  bucketDigest,
  EMPTY_BUCKET,
  STATE_TREE_BUCKET_COUNT,
  type Digest,
  Malformed,
  type ReplicaId,
  rootDigestOf,
} from "@lockstep/core"
import { decodeBucket } from "./bucket.ts"
import type { StagedBucket, StagedCheckpoint, TransferReply } from "../protocol/checkpoint.ts"
import type { ReplicaOutput } from "../protocol/mode.ts"
import { PartAssembler } from "../wire/part-assembler.ts"
import { BUCKETS_PER_REQUEST_MAX } from "./transfer-replies.ts"

/**
 * Time without progress after which a download is abandoned. A download can stall because the peer has
 * replaced the checkpoint with a newer one.
 */
const IDLE_MS = 1000

type Request = ReplicaOutput & { readonly _tag: "Request" }

/**
 * Downloads a checkpoint from a single trusted peer. Afterwards, the replica gets the journal records that
 * follow the checkpoint from the same peer. Although the peer is trusted, the download verifies digests to
 * detect disk and network corruption.
 */
export class CheckpointDownload {
  readonly from: ReplicaId
  readonly #seq: number
  readonly #staged: Set<Digest>
  readonly #read: (header: Uint8Array) => { readonly position: number; readonly root: Digest }
  readonly #isSupersededBy: ((header: Uint8Array) => boolean) | undefined
  #supersedes = false
  #header: Uint8Array | undefined
  #buckets = new Map<number, Digest>()
  readonly #missing = new Map<number, PartAssembler | undefined>()
  #progressAtMs: number

  constructor(
    from: ReplicaId,
    options: {
      readonly seq: number
      /** Digests of the buckets that are already available locally. */
      readonly staged: Iterable<Digest>
      /**
       * Decodes a checkpoint's header, whose format depends on the replication mode. Throws Malformed if the
       * header is invalid.
       */
      readonly read: (header: Uint8Array) => { readonly position: number; readonly root: Digest }
      /** Whether the checkpoint with this header holds everything that the replica has. Default: it may not. */
      readonly isSupersededBy?: (header: Uint8Array) => boolean
      readonly nowMs: number
    },
  ) {
    this.from = from
    this.#seq = options.seq
    this.#staged = new Set(options.staged)
    this.#read = options.read
    this.#isSupersededBy = options.isSupersededBy
    this.#progressAtMs = options.nowMs
  }

  begin(): Request {
    return { _tag: "Request", to: this.from, request: { _tag: "Manifest", seq: this.#seq } }
  }

  isIdle(nowMs: number): boolean {
    return nowMs - this.#progressAtMs > IDLE_MS
  }

  /**
   * Handles a reply from the peer that serves the checkpoint. Returns the actions for the replica to perform:
   * store a received bucket, or request more buckets. Returns `"gone"` if the peer does not have the
   * checkpoint or sent corrupt data.
   */
  handleReply(answer: TransferReply, nowMs: number): ReadonlyArray<ReplicaOutput> | "gone" {
    try {
      if (answer._tag === "Manifest") return this.#takeManifest(answer, nowMs)
      if (answer.seq !== this.#seq) return []
      if (answer._tag === "Gone") return "gone"
      if (answer._tag === "Paused") return this.#requestPieces()
      return this.#takePiece(answer, nowMs)
    } catch (cause) {
      if (cause instanceof Malformed) return "gone" // the next attempt fetches another checkpoint
      throw cause
    }
  }

  /** The downloaded checkpoint. Undefined until all of its buckets have been received and verified. */
  get complete(): StagedCheckpoint | undefined {
    if (this.#header === undefined || this.#missing.size > 0) return undefined
    return { seq: this.#seq, header: this.#header, buckets: this.#buckets }
  }

  #takeManifest(
    { header, buckets }: TransferReply & { _tag: "Manifest" },
    nowMs: number,
  ): ReadonlyArray<ReplicaOutput> {
    const { position, root } = this.#read(header)
    if (this.#header !== undefined || position !== this.#seq) return []
    if (buckets.length !== STATE_TREE_BUCKET_COUNT || rootDigestOf(buckets) !== root)
      throw new Malformed(
        "the checksums of the downloaded checkpoint's parts do not match the overall checksum in the checkpoint header",
      )
    this.#header = header
    this.#supersedes = this.#isSupersededBy?.(header) === true
    this.#buckets = new Map([...buckets.entries()].filter(([, bucket]) => bucket !== EMPTY_BUCKET))
    for (const [index, bucket] of this.#buckets)
      if (!this.#staged.has(bucket)) this.#missing.set(index, undefined)
    this.#progressAtMs = nowMs
    return this.#requestPieces()
  }

  #takePiece(piece: TransferReply & { _tag: "Piece" }, nowMs: number): ReadonlyArray<ReplicaOutput> {
    const { index } = piece
    const wanted = this.#buckets.get(index)
    if (wanted === undefined || !this.#missing.has(index)) return []
    const parts = this.#missing.get(index) ?? new PartAssembler(piece.parts)
    this.#missing.set(index, parts)
    if (parts.add(piece.part, piece.bytes)) this.#progressAtMs = nowMs
    const bytes = parts.whole()
    if (bytes === undefined) return []
    const rows = decodeBucket(bytes, index)
    if (bucketDigest(rows) !== wanted)
      throw new Malformed("a downloaded part (bucket) of the checkpoint does not match its checksum")
    this.#missing.delete(index)
    const bucket: StagedBucket = { digest: wanted, rows }
    return [{ _tag: "Stage", bucket, supersedes: this.#supersedes }]
  }

  #requestPieces(): ReadonlyArray<ReplicaOutput> {
    const wanted = [...this.#missing]
      .slice(0, BUCKETS_PER_REQUEST_MAX)
      .map(([index, parts]) => ({ index, part: parts?.firstMissing ?? 0 }))
    if (wanted.length === 0) return []
    return [{ _tag: "Request", to: this.from, request: { _tag: "Pieces", seq: this.#seq, wanted } }]
  }
}
