import {
  bucketDigest,
  EMPTY_BUCKET,
  type Digest,
  Malformed,
  type ReplicaId,
  rootDigestOf,
  STATE_TREE_BUCKET_COUNT,
  unlessMalformed,
} from "@lockstep/core"
import type { TransferReply, TransferRequest } from "../protocol/checkpoint.ts"
import type { ReplicaOutput } from "../protocol/mode.ts"
import type { BucketRows } from "../protocol/restore.ts"
import type { ReplicaStatus } from "../protocol/status.ts"
import { decodeBucket } from "./bucket.ts"
import { haveSameRows, mendBucket } from "./bucket-repair.ts"
import { PeerDownloadProgress } from "./transfer-peer.ts"
import {
  BUCKETS_PER_REQUEST_MAX,
  type CheckpointTransferSource,
  transferRepliesTo,
} from "./transfer-replies.ts"

/** In a transfer request, this position stands for the peer's newest checkpoint. Only a repair uses it. */
export const NEWEST_CHECKPOINT = Number.MAX_SAFE_INTEGER

/** A step reads at most this much, and one bucket more. That takes a few milliseconds. */
const STEP_BYTES_MAX = 512 * 1024
/** A bucket and each of its rows count as this many further bytes, for the time that it takes to find them. */
const OVERHEAD_BYTES = 512
/** A repair is repeated after this time. It doubles, up to the maximum, while the answers of peers do not help. */
const RETRY_MS = 500
const RETRY_MS_MAX = 60_000
const FIRST_ATTEMPT = { atMs: 0, delayMs: RETRY_MS, isAnswered: false }

/** The checkpoints on a replica's disk. Each method throws Malformed if the store is too damaged for it. */
export interface RepairableCheckpoints extends CheckpointTransferSource {
  /** Returns the position of the newest checkpoint. Returns undefined if there is none, or while it is rewritten. */
  newestSeq(): number | undefined
  digest(seq: number, index: number): Digest
  /** Durably replaces a bucket, also in the older checkpoints that share its rows. Returns false if the disk refuses. */
  repair(seq: number, index: number, bucket: { readonly digest: Digest; readonly rows: BucketRows }): boolean
}

export interface ScrubberOptions {
  readonly replica: ReplicaId
  readonly store: RepairableCheckpoints
  /** Returns the status of the replica's protocol, or undefined if the replica has failed. */
  readonly status: () => Pick<ReplicaStatus, "caughtUp" | "roster" | "storedShard"> | undefined
  /** Returns the root digest in a checkpoint's header. Throws Malformed. Without it, the stored digests are trusted. */
  readonly rootOf: ((header: Uint8Array) => Digest) | undefined
  readonly bytesPerSecond: () => number
  /** The pause before each pass. */
  readonly restMs: number
}

export type ScrubberOutput =
  | (ReplicaOutput & { readonly _tag: "Request" })
  /** Ask the replica's protocol for a checkpoint. Replicas with a journal then come to hold equal rows. */
  | { readonly _tag: "Checkpoint" }
  | { readonly _tag: "Damaged"; readonly detail: string }
  /** All damage that has been reported is gone. */
  | { readonly _tag: "Repaired" }

/**
 * Verifies a replica's newest checkpoint in the background, and each bucket that the replica serves. Repairs a damaged
 * bucket in place, so that the replica keeps its role and all of its other rows.
 *
 * Peers are not trusted: a repair is written only if it has the digest that this replica's own checkpoint names.
 */
export class Scrubber {
  readonly #options: ScrubberOptions
  readonly #store: RepairableCheckpoints
  /** The buckets that await their repair. */
  readonly #damaged = new Set<number>()
  /** The downloads of the current attempt, with the buckets that each peer has yet to send. */
  readonly #peers = new Map<ReplicaId, { progress: PeerDownloadProgress; owed: Set<number> }>()
  /** The next bucket of the pass. Undefined between two passes. */
  #next: number | undefined
  #passAtMs: number | undefined
  /** Set during a pass that recomputes the stored digests, because they contradict the header. */
  #isRedigesting = false
  /** Read from the status before each use of the store, because a status for each bucket would cost more than its check. */
  #storedShard: ReplicaStatus["storedShard"]
  #creditBytes = 0
  #nowMs = 0
  #retry = FIRST_ATTEMPT
  /** Describes damage that no repair can undo. */
  #ruin: string | undefined
  #hasPeerAnswered = false
  #isReported = false
  #outputs: Array<ScrubberOutput> = []

  constructor(options: ScrubberOptions) {
    this.#options = options
    this.#store = options.store
  }

  /** Describes damage that no repair can undo, once a peer has shown that it has a checkpoint to start again from. */
  get fatalDamage(): string | undefined {
    return this.#hasPeerAnswered ? this.#ruin : undefined
  }

  /** Forgets all findings. Call it when the replica has loaded or replaced its checkpoint. */
  reset(): void {
    this.#damaged.clear()
    this.#peers.clear()
    this.#next = this.#passAtMs = this.#ruin = undefined
    this.#isRedigesting = this.#hasPeerAnswered = this.#isReported = false
    this.#retry = FIRST_ATTEMPT
  }

  /** Records that the store itself is broken, so that it cannot be read or written. */
  noteRuin(detail: string): void {
    if (this.#ruin !== undefined) return
    this.#ruin = detail
    this.#isReported = false
    this.#retry = FIRST_ATTEMPT
    this.#report(detail)
  }

  tick(nowMs: number): ReadonlyArray<ScrubberOutput> {
    const earnedBytes = ((nowMs - this.#nowMs) / 1000) * this.#options.bytesPerSecond()
    this.#creditBytes = Math.min(STEP_BYTES_MAX, this.#creditBytes + earnedBytes)
    this.#nowMs = nowMs
    this.#passAtMs ??= nowMs + this.#options.restMs
    if (this.#next !== undefined || nowMs >= this.#passAtMs) this.#withNewest((seq) => this.#scan(seq))
    if (nowMs >= this.#retry.atMs) this.#beginAttempt()
    return this.#takeOutputs()
  }

  /** Returns the replies to a peer's request, without the buckets that are damaged. */
  serve(request: TransferRequest): ReadonlyArray<TransferReply> {
    const { seq } = request
    try {
      return seq === NEWEST_CHECKPOINT ? this.#serveRepair(request) : this.#serveVerified(request)
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
      this.noteRuin(cause.message)
      return [{ _tag: "Gone", seq }]
    }
  }

  /** Handles a peer's reply about `NEWEST_CHECKPOINT`. */
  handleReply(from: ReplicaId, reply: TransferReply): ReadonlyArray<ScrubberOutput> {
    const peer = this.#peers.get(from)
    if (reply._tag === "Paused" && peer?.progress.hasProgressed() === true) this.#request(from)
    if (reply._tag !== "Piece" || peer?.owed.has(reply.index) !== true) return this.#takeOutputs()
    const { index } = reply
    if (!this.#retry.isAnswered) {
      const { atMs, delayMs } = this.#retry
      this.#retry = { atMs, delayMs: Math.min(RETRY_MS_MAX, 2 * delayMs), isAnswered: true }
    }
    const bytes = peer.progress.add(reply)
    if (bytes === undefined) return this.#takeOutputs()
    peer.owed.delete(index)
    this.#hasPeerAnswered = true
    const theirs = unlessMalformed(() => decodeBucket(bytes, index))
    if (theirs !== undefined && this.#damaged.has(index))
      this.#withNewest((seq) => {
        const digest = this.#store.digest(seq, index)
        const rows = mendBucket({ index, digest }, { own: this.#store.bucket(seq, index), theirs })
        if (rows !== undefined) this.#repair(seq, index, { digest, rows })
      })
    return this.#takeOutputs()
  }

  /** The rows go out unverified. Two replicas whose damage is in different rows of one bucket can mend each other. */
  #serveRepair(request: TransferRequest): ReadonlyArray<TransferReply> {
    // The peer may discard its store if this replica answers.
    const isSound = this.#ruin === undefined && this.#options.status()?.caughtUp === true
    const seq = isSound ? this.#store.newestSeq() : undefined
    if (!this.#outputs.some(({ _tag }) => _tag === "Checkpoint")) this.#outputs.push({ _tag: "Checkpoint" })
    const newest: CheckpointTransferSource = {
      manifest: () => (seq === undefined ? undefined : this.#store.manifest(seq)),
      bucket: (_, index) => this.#store.bucket(seq ?? 0, index),
    }
    return [...transferRepliesTo(newest, request)]
  }

  #serveVerified(request: TransferRequest): ReadonlyArray<TransferReply> {
    const { seq } = request
    const newest = this.#store.newestSeq()
    this.#storedShard = this.#options.status()?.storedShard
    let isBeyondRepair = false
    const mayServe = (index: number, rows: BucketRows): boolean => {
      if (this.#isIntact(seq, index, rows)) return true
      // Only the newest checkpoint is repaired. The peer must move on if the damage is in a row that it has replaced.
      if (newest !== undefined) this.#verify(newest, index)
      isBeyondRepair ||= newest !== undefined && newest !== seq && !this.#damaged.has(index)
      return false
    }
    const replies = [...transferRepliesTo(this.#store, request, mayServe)]
    if (replies[0]?._tag === "Manifest" && seq === newest && !this.#isRedigesting && !this.#fitsHeader(seq))
      this.#passAtMs = this.#nowMs
    return isBeyondRepair ? [{ _tag: "Gone", seq }] : replies
  }

  #scan(seq: number): void {
    if (this.#nowMs >= (this.#passAtMs ?? Infinity)) {
      this.#next = 0
      this.#passAtMs = Infinity
      this.#isRedigesting = !this.#fitsHeader(seq)
      if (this.#isRedigesting) this.#report(`the digests of checkpoint ${seq} do not match its header`)
    }
    if (this.#next === undefined) return
    while (this.#creditBytes > 0 && this.#next < STATE_TREE_BUCKET_COUNT) this.#verify(seq, this.#next++)
    if (this.#next < STATE_TREE_BUCKET_COUNT) return
    this.#next = this.#passAtMs = undefined
    if (!this.#isRedigesting) return
    this.#isRedigesting = false
    if (!this.#fitsHeader(seq)) throw new Malformed(`the rows of checkpoint ${seq} do not match its header`)
    this.#reportIfRepaired()
  }

  /** Checks one bucket. Repairs it at once if that needs no peer. */
  #verify(seq: number, index: number): void {
    const rows = this.#store.bucket(seq, index)
    this.#creditBytes -= rows
      .values()
      .reduce((sum, { length }) => sum + length + OVERHEAD_BYTES, OVERHEAD_BYTES)
    const shard = this.#storedShard?.(seq, index)
    if (shard !== undefined) {
      const digest = this.#store.digest(seq, index)
      if (haveSameRows(rows, shard.rows) && digest === shard.digest) return
      this.#report(`the shard of bucket ${index} in checkpoint ${seq} is damaged`)
      return this.#repair(seq, index, shard)
    }
    if (this.#isIntact(seq, index, rows)) {
      if (this.#damaged.delete(index)) this.#reportIfRepaired()
    } else if (this.#isRedigesting) this.#repair(seq, index, { digest: bucketDigest(rows), rows })
    else {
      this.#damaged.add(index)
      this.#report(`bucket ${index} of checkpoint ${seq} does not match its digest`)
    }
  }

  /** A shard has no digest of its own. The peer that fetches shards tries their combinations. */
  #isIntact(seq: number, index: number, rows: BucketRows): boolean {
    if (this.#storesShards) return true
    return (rows.size === 0 ? EMPTY_BUCKET : bucketDigest(rows)) === this.#store.digest(seq, index)
  }

  get #storesShards(): boolean {
    return this.#storedShard !== undefined
  }

  #fitsHeader(seq: number): boolean {
    const [manifest, { rootOf }] = [this.#store.manifest(seq), this.#options]
    if (manifest === undefined || rootOf === undefined || this.#storesShards) return true
    return rootDigestOf(manifest.buckets) === rootOf(manifest.header)
  }

  #repair(seq: number, index: number, bucket: { readonly digest: Digest; readonly rows: BucketRows }): void {
    if (!this.#store.repair(seq, index, bucket)) return
    const isStored =
      haveSameRows(this.#store.bucket(seq, index), bucket.rows) &&
      this.#store.digest(seq, index) === bucket.digest
    if (!isStored)
      throw new Malformed(`bucket ${index} of checkpoint ${seq} is still damaged after its repair`)
    this.#damaged.delete(index)
    this.#reportIfRepaired()
  }

  /** Asks all peers for the damaged buckets. For a ruined store, any bucket shows that a peer has a checkpoint. */
  #beginAttempt(): void {
    if (this.#damaged.size === 0 && this.#ruin === undefined) return
    const { delayMs, isAnswered } = this.#retry
    this.#retry = { atMs: this.#nowMs + delayMs, delayMs, isAnswered: false }
    // A later checkpoint replaces a damaged row that has changed since, which no peer can supply.
    if (isAnswered) this.#outputs.push({ _tag: "Checkpoint" })
    this.#withNewest((seq) => this.#recheck(seq))
    const { voters = [], standbys = [] } = this.#options.status()?.roster ?? {}
    this.#peers.clear()
    for (const peer of [...voters, ...standbys]) {
      if (peer === this.#options.replica) continue
      const owed = new Set(this.#ruin === undefined ? this.#damaged : [0])
      this.#peers.set(peer, { progress: new PeerDownloadProgress(), owed })
      this.#request(peer)
    }
  }

  /** Verifies the damaged buckets in turn, within the rate. The digest may be the part that is damaged. */
  #recheck(seq: number): void {
    if (!this.#isRedigesting && !this.#fitsHeader(seq)) this.#passAtMs = this.#nowMs
    for (const index of Array.from(this.#damaged)) {
      this.#verify(seq, index)
      if (this.#damaged.delete(index)) this.#damaged.add(index)
      if (this.#creditBytes <= 0) return
    }
  }

  #request(to: ReplicaId): void {
    const peer = this.#peers.get(to)
    if (peer === undefined || peer.owed.size === 0) return
    const wanted = [...peer.owed]
      .slice(0, BUCKETS_PER_REQUEST_MAX)
      .map((index) => peer.progress.requestFor(index))
    peer.progress.requestSent()
    this.#outputs.push({ _tag: "Request", to, request: { _tag: "Pieces", seq: NEWEST_CHECKPOINT, wanted } })
  }

  #withNewest(work: (seq: number) => void): void {
    try {
      const seq = this.#ruin === undefined ? this.#store.newestSeq() : undefined
      this.#storedShard = this.#options.status()?.storedShard
      if (seq !== undefined) work(seq)
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
      this.noteRuin(cause.message)
    }
  }

  #report(detail: string): void {
    if (!this.#isReported) this.#outputs.push({ _tag: "Damaged", detail })
    this.#isReported = true
  }

  #reportIfRepaired(): void {
    if (this.#damaged.size > 0 || this.#isRedigesting || !this.#isReported) return
    this.#isReported = this.#hasPeerAnswered = false
    this.#retry = FIRST_ATTEMPT
    this.#peers.clear()
    this.#outputs.push({ _tag: "Repaired" })
  }

  #takeOutputs(): ReadonlyArray<ScrubberOutput> {
    return this.#outputs.splice(0)
  }
}
