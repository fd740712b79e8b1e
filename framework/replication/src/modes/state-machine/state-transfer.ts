import {
  bucketDigest,
  EMPTY_BUCKET,
  STATE_TREE_BUCKET_COUNT,
  type Digest,
  digest,
  type Entry,
  type ReplicaId,
  type Roster,
  rootDigestOf,
  unlessMalformed,
} from "@lockstep/core"
import { decodeBucket } from "../../storage/bucket.ts"
import { BUCKETS_PER_REQUEST_MAX } from "../../storage/transfer-replies.ts"
import type { StagedBucket, StagedCheckpoint, TransferReply } from "../../protocol/checkpoint.ts"
import type { ReplicaOutput } from "../../protocol/mode.ts"
import { CheckpointCertificateScanner } from "./checkpoint-certificate-scanner.ts"
import type { SchemaTracker } from "./schema-tracker.ts"
import { decodeCheckpointHeader } from "./checkpoint.ts"
import type { CheckpointPolicy } from "./checkpoint-tracker.ts"
import { PeerDownloadProgress } from "../../storage/transfer-peer.ts"
import { CheckpointShards } from "./shards.ts"
import { cannotCatchUpMessage } from "../../replica/left-behind.ts"
import type { StableCheckpoint } from "./attestation-tally.ts"
import type { DueCheckpoint } from "./build-cutover.ts"

/** The replica abandons a checkpoint download after this many ticks in which no bucket finished downloading. */
const IDLE_TICKS = 4

/**
 * The transfer counts as stalled after this many ticks (ten seconds) in which it has found no checkpoint to
 * fetch.
 */
const STALLED_TICKS = 20

/** A replica output that sends a state transfer request to a peer. */
export type TransferRequestOutput = ReplicaOutput & { readonly _tag: "Request" }

/** The download of a checkpoint that f+1 replicas attest, and the peers that serve it. */
interface Download {
  readonly seq: number
  readonly header: Uint8Array
  /** The digest of each non-empty bucket (hash partition of the checkpoint's rows), keyed by bucket index. */
  readonly buckets: ReadonlyMap<number, Digest>
  readonly holders: Map<ReplicaId, PeerDownloadProgress>
  /** The buckets still missing, each with the copies or shards received so far. */
  readonly missing: Map<number, Map<ReplicaId, Uint8Array>>
  /** Ticks since a bucket was last completed. */
  idleTicks: number
}

/**
 * Fetches a checkpoint from peers, for a replica that cannot catch up from the log.
 *
 * Peers are not trusted. The checkpoint header is verified against the digest that a quorum attested in the
 * log. The bucket digests are verified against the header, and each bucket's rows against its digest.
 *
 * A complete copy is fetched from one peer, and from another if that peer sends bad data. Erasure-coded
 * shards are fetched from all peers, and combinations are tried until one matches the digest.
 */
export class StateTransfer {
  readonly #replica: ReplicaId
  readonly #shards: CheckpointShards | undefined
  readonly #certificates: CheckpointCertificateScanner
  readonly #build: SchemaTracker
  /** Position of a checkpoint that this build cannot use; −1 if there is none. */
  #refused = -1
  #peer = 0
  #source: Download | undefined
  #stalledTicks = 0
  /** The number of downloads abandoned since the last tick. */
  #failuresInTick = 0
  /** Whether a peer has replied that it does not have the checkpoint. */
  #isMissed = false
  /** The specific checkpoint to fetch, if this replica's build is taking over from another build. */
  readonly #due: DueCheckpoint | undefined
  /**
   * Digests of the buckets that have already been downloaded and verified. They are reused if the transfer
   * switches to another checkpoint with the same buckets.
   */
  readonly #staged: Set<Digest>

  constructor(options: {
    readonly from: number
    readonly replica: ReplicaId
    readonly roster: Roster
    readonly holding: CheckpointPolicy
    readonly build: SchemaTracker
    /** Digests of the buckets that an earlier transfer attempt has already downloaded and verified. */
    readonly staged: Iterable<Digest>
    /** The specific checkpoint to fetch, if this replica's build is taking over from another build. */
    readonly due?: DueCheckpoint | undefined
  }) {
    const { from, roster, holding } = options
    this.#replica = options.replica
    this.#build = options.build
    this.#due = options.due
    this.#shards = holding.coding && new CheckpointShards(holding.coding)
    this.#certificates = new CheckpointCertificateScanner({
      from,
      roster,
      quorum: holding,
      dataShards: holding.coding?.data,
    })
    this.#staged = new Set(options.staged)
  }

  /** The log position to read from. */
  get from(): number {
    return this.#certificates.from
  }

  /**
   * The log position at which this replica's build became active. Defined only if the checkpoint being
   * fetched was taken by the previous build.
   */
  get takesOverAt(): number | undefined {
    return this.#due?.takesOverAt
  }

  /** Whether the fetched rows may replace this replica's checkpoints, which a takeover or a rewind may still read. */
  get supersedes(): boolean {
    return this.takesOverAt === undefined && this.#due?.isOwn !== true
  }

  /**
   * The specific checkpoint whose transfer the replica should abandon, because no peer has offered it for too
   * long, or because the peers have replaced it with a later one.
   */
  get outdated(): DueCheckpoint | undefined {
    if (this.#due === undefined) return undefined
    const { seq } = this.#due.certified
    const isReplaced = this.#isMissed && this.#certificates.all.some((later) => later.seq > seq)
    return this.#stalledTicks >= STALLED_TICKS || (isReplaced && this.#source === undefined)
      ? this.#due
      : undefined
  }

  /** Whether the log is complete and has certified no checkpoint, so that only a replay from its start remains. */
  get isFutile(): boolean {
    return this.#stalledTicks >= STALLED_TICKS && this.from <= 1 && this.#wanted.length === 0
  }

  /** A message for operators if the transfer has stalled; undefined otherwise. */
  get waitReason(): string | undefined {
    return this.#stalledTicks < STALLED_TICKS ? undefined : cannotCatchUpMessage(this.from)
  }

  /**
   * Restarts the search for attested checkpoints at position `from`, after the replica has connected to the
   * log.
   */
  attached(from: number, roster: Roster, since: number | undefined, earlier?: Roster): void {
    this.#certificates.attached(from, roster, since, earlier)
  }

  /** Call once per tick. Returns whether to reread the roster from the stream's metadata. */
  needsRoster(): boolean {
    return this.#certificates.needsRoster()
  }

  read(entries: ReadonlyArray<Entry>): void {
    this.#certificates.read(entries)
  }

  /** Advances the timers, and returns the requests to send now. */
  tick(): ReadonlyArray<TransferRequestOutput> {
    const source = this.#source
    this.#failuresInTick = 0
    if (source !== undefined && ++source.idleTicks <= IDLE_TICKS)
      return [...source.holders].flatMap(([peer, holder]) =>
        holder.tick() ? this.#requestPieces(source, peer) : [],
      )
    this.#source = undefined
    this.#peer++
    this.#stalledTicks++
    return this.#requestManifest()
  }

  /**
   * Handles a peer's reply to a transfer request. Returns the requests to send next. If the reply completes a
   * bucket, also returns that bucket, to be stored until the transfer ends.
   */
  handleReply(
    from: ReplicaId,
    answer: TransferReply,
  ): { readonly staged?: StagedBucket; readonly asks: ReadonlyArray<TransferRequestOutput> } {
    if (answer._tag === "Manifest") return { asks: this.#takeManifest(from, answer) }
    this.#isMissed ||= answer._tag === "Gone"
    const source = this.#source
    const holder = source?.holders.get(from)
    if (source === undefined || holder === undefined || source.seq !== answer.seq) return NOTHING
    switch (answer._tag) {
      case "Piece":
        return this.#takePiece(source, from, answer)
      case "Paused":
        return { asks: holder.hasProgressed() ? this.#requestPieces(source, from) : [] }
      case "Gone":
        source.holders.delete(from)
        return source.holders.size < (this.#shards?.needed ?? 1) ? { asks: this.#giveUp() } : NOTHING
    }
  }

  /** The fetched checkpoint. Undefined until all of its buckets have been downloaded and verified. */
  get complete(): StagedCheckpoint | undefined {
    const source = this.#source
    if (source === undefined || source.missing.size > 0) return undefined
    const { seq, header, buckets } = source
    return { seq, header, buckets }
  }

  #takeManifest(
    from: ReplicaId,
    answer: TransferReply & { _tag: "Manifest" },
  ): ReadonlyArray<TransferRequestOutput> {
    const state = digest(answer.header)
    const certificate = this.#wanted.find((known) => known.state === state)
    if (this.#source !== undefined || certificate === undefined) return []
    if (answer.buckets.length !== STATE_TREE_BUCKET_COUNT) return []
    const header = decodeCheckpointHeader(answer.header)
    if (rootDigestOf(answer.buckets) !== header.root) return []
    const isKnown = header.builds !== undefined // then the log decides which build is active
    if (!isKnown && !this.#build.fits(header) && !this.#build.endsWith(header)) {
      this.#refused = header.seq
      this.#build.handleUnusableCheckpoint(header)
      return []
    }
    const buckets = new Map([...answer.buckets.entries()].filter(([, bucket]) => bucket !== EMPTY_BUCKET))
    const missing = [...buckets].filter(([, bucket]) => !this.#staged.has(bucket))
    const holders = this.#shards === undefined ? [from] : this.#certificates.holders
    this.#source = {
      seq: certificate.seq,
      header: answer.header,
      buckets,
      holders: new Map(holders.map((holder) => [holder, new PeerDownloadProgress()])),
      missing: new Map(missing.map(([index]) => [index, new Map()])),
      idleTicks: 0,
    }
    if (this.#due === undefined) this.#stalledTicks = 0
    const source = this.#source
    return holders.flatMap((holder) => this.#requestPieces(source, holder))
  }

  #takePiece(
    source: Download,
    from: ReplicaId,
    piece: TransferReply & { _tag: "Piece" },
  ): { readonly staged?: StagedBucket; readonly asks: ReadonlyArray<TransferRequestOutput> } {
    const wanted = source.buckets.get(piece.index)
    const kept = source.missing.get(piece.index)
    const bytes = kept && source.holders.get(from)?.add(piece)
    if (wanted === undefined || kept === undefined || bytes === undefined) return NOTHING
    kept.set(from, bytes)
    const rows = this.#rowsOf(piece.index, wanted, [...kept.values()])
    if (rows === undefined) {
      if (this.#shards !== undefined) return NOTHING // other peers may have correct shards
      return { asks: this.#giveUp() } // bad data: try another peer
    }
    this.#staged.add(wanted)
    source.missing.delete(piece.index)
    source.idleTicks = 0
    return { staged: { digest: wanted, rows }, asks: [] }
  }

  /** Decodes a bucket's rows. Returns undefined unless they have the digest `wanted`. */
  #rowsOf(
    index: number,
    wanted: Digest,
    kept: ReadonlyArray<Uint8Array>,
  ): ReadonlyMap<string, Uint8Array> | undefined {
    if (this.#shards !== undefined) return this.#shards.restoreBucket(index, wanted, kept)
    const rows = unlessMalformed(() => decodeBucket(kept[0] ?? new Uint8Array(), index))
    return rows !== undefined && bucketDigest(rows) === wanted ? rows : undefined
  }

  /**
   * Abandons the current download and tries the next peer. Buckets that are already downloaded and verified
   * are not downloaded again.
   */
  #giveUp(): ReadonlyArray<TransferRequestOutput> {
    this.#source = undefined
    // If every peer sends bad data, the next round waits for a tick.
    if (++this.#failuresInTick > this.#certificates.holders.length) return []
    this.#peer++
    return this.#requestManifest()
  }

  get #wanted(): ReadonlyArray<StableCheckpoint> {
    if (this.#due !== undefined) return [this.#due.certified]
    const { all, superseded } = this.#certificates
    return this.#stalledTicks < STALLED_TICKS ? all : [...all, ...superseded]
  }

  #requestManifest(): ReadonlyArray<TransferRequestOutput> {
    const { holders } = this.#certificates
    // A prescribed checkpoint may also be on this replica's own disk, behind a newer one.
    const peers = holders.filter((peer) => peer !== this.#replica || this.#due !== undefined)
    const wanted = this.#wanted.filter(({ seq }) => seq !== this.#refused)
    if (peers.length === 0 || wanted.length === 0) return []
    // Try every peer for one checkpoint, then every peer for the other.
    const to = peers[this.#peer % peers.length]
    const certificate = wanted[Math.floor(this.#peer / peers.length) % wanted.length]
    if (to === undefined || certificate === undefined) return []
    // Callers may be waiting for a prescribed checkpoint, so the first attempt asks all peers. Later attempts
    // ask one at a time, or a faulty peer that always replies first could block the transfer.
    const asked = this.#due !== undefined && this.#peer === 1 ? peers : [to]
    const request = { _tag: "Manifest", seq: certificate.seq } as const
    return asked.map((peer) => ({ _tag: "Request", to: peer, request }))
  }

  #requestPieces(source: Download, peer: ReplicaId): ReadonlyArray<TransferRequestOutput> {
    const holder = source.holders.get(peer)
    if (holder === undefined) return []
    const missing = [...source.missing]
      .filter(([, kept]) => !kept.has(peer))
      .slice(0, BUCKETS_PER_REQUEST_MAX)
    if (missing.length === 0) return []
    holder.requestSent()
    const wanted = missing.map(([index]) => holder.requestFor(index))
    return [{ _tag: "Request", to: peer, request: { _tag: "Pieces", seq: source.seq, wanted } }]
  }
}

const NOTHING = { asks: [] }
