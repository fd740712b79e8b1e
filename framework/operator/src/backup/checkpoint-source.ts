import {
  digest,
  type Digest,
  ReplicaId,
  rootDigestOf,
  STATE_TREE_BUCKET_COUNT,
  unlessMalformed,
} from "@lockstep/core"
import type { Connection, LogRef } from "@lockstep/nats"
import {
  PartAssembler,
  type RestoreRules,
  type TransferReply,
  type TransferRequest,
} from "@lockstep/replication"
import { CheckpointTransfers, type OfferedCheckpoint, OPERATOR_PEER } from "@lockstep/runtime"

/** A checkpoint's header and the digests of its buckets, verified against the checkpoint's digest. */
export interface CheckpointManifest {
  readonly header: Uint8Array
  readonly buckets: ReadonlyArray<Digest>
}

const REPLY_TIMEOUT_MS = 3000
/** A replica counts as gone after this many requests in a row that bring nothing new. */
const ATTEMPTS_MAX = 4
/** A replica keeps a checkpoint for 30 s after the last request for it. */
const PIN_MS = 5000
const READ_AHEAD_BUCKETS = 512

/** Reads one replica's checkpoint in the order of its buckets. Holds only one reply in memory. */
export class CheckpointSource implements Disposable {
  readonly replica: ReplicaId
  readonly #checkpoint: OfferedCheckpoint
  readonly #transfers: CheckpointTransfers
  readonly #pinTimer: NodeJS.Timeout
  readonly #parts = new Map<number, PartAssembler>()
  #onReply: ((reply: TransferReply) => void) | undefined
  #isGone = false

  constructor(connection: Connection, log: LogRef, from: { readonly replica: string } & OfferedCheckpoint) {
    this.replica = ReplicaId(from.replica)
    this.#checkpoint = from
    this.#transfers = new CheckpointTransfers(
      connection,
      { ...log, replica: OPERATOR_PEER },
      undefined,
      (peer, reply) => {
        if (peer === this.replica) this.#onReply?.(reply)
      },
    )
    const pin = (): void => this.#transfers.ask(this.replica, { _tag: "Manifest", seq: from.seq })
    this.#pinTimer = setInterval(pin, PIN_MS)
  }

  /** Returns undefined if the replica does not send the manifest of the expected checkpoint. */
  async manifest(rules: RestoreRules): Promise<CheckpointManifest | undefined> {
    const { seq, state } = this.#checkpoint
    let found: CheckpointManifest | undefined
    const isOver = (): boolean => found !== undefined || this.#isGone
    for (let left = ATTEMPTS_MAX; left > 0 && !isOver(); left--)
      await this.#exchange({ _tag: "Manifest", seq }, (reply) => {
        if (reply._tag !== "Manifest" || digest(reply.header) !== state) return false
        if (isManifestValid(reply, rules)) found = reply
        else this.#isGone = true
        return true
      })
    if (found === undefined) this.abandon()
    return found
  }

  /**
   * Returns the unverified bytes of the bucket `wanted[0]`, or undefined if the replica is gone. Reads ahead in
   * `wanted`, which must ascend from call to call.
   */
  async bucket(wanted: ReadonlyArray<number>): Promise<Uint8Array | undefined> {
    const [index = 0] = wanted
    for (const old of this.#parts.keys()) if (old < index) this.#parts.delete(old)
    for (let left = ATTEMPTS_MAX; left > 0 && !this.#isGone;) {
      const parts = this.#parts.get(index)
      const before = parts?.firstMissing ?? 0
      if (before === parts?.count) return parts.whole()
      await this.#readPieces(wanted.slice(0, READ_AHEAD_BUCKETS))
      left = (this.#parts.get(index)?.firstMissing ?? 0) > before ? ATTEMPTS_MAX : left - 1
    }
    this.abandon()
    return undefined
  }

  /** Stops reading from a replica that has sent wrong data. */
  abandon(): void {
    this.#isGone = true
    this.#parts.clear()
    clearInterval(this.#pinTimer)
  }

  [Symbol.dispose](): void {
    this.abandon()
    this.#transfers.close()
  }

  #readPieces(indexes: ReadonlyArray<number>): Promise<void> {
    const { seq } = this.#checkpoint
    const wanted = indexes.flatMap((index) => {
      const parts = this.#parts.get(index)
      const part = parts?.firstMissing ?? 0
      return part === parts?.count ? [] : { index, part }
    })
    const asked = new Set(indexes)
    return this.#exchange({ _tag: "Pieces", seq, wanted }, (reply) => {
      if (reply._tag === "Manifest" || reply.seq !== seq) return false
      if (reply._tag !== "Piece") return true
      if (!asked.has(reply.index)) return false
      const parts = this.#parts.get(reply.index) ?? new PartAssembler(reply.parts)
      this.#parts.set(reply.index, parts)
      parts.add(reply.part, reply.bytes)
      return false
    })
  }

  /** Sends a request, and waits until `isLast` accepts a reply or the replica falls silent. */
  async #exchange(request: TransferRequest, isLast: (reply: TransferReply) => boolean): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const timer = setTimeout(resolve, REPLY_TIMEOUT_MS)
    // A slow link delivers one piece at a time, but a faulty replica must not keep the exchange open for ever.
    let extensions = 2 * READ_AHEAD_BUCKETS
    this.#onReply = (reply) => {
      if (reply._tag === "Piece" && extensions-- > 0) timer.refresh()
      if (reply._tag === "Gone" && reply.seq === request.seq) this.#isGone = true
      if (this.#isGone || isLast(reply)) resolve()
    }
    this.#transfers.ask(this.replica, request)
    await promise
    clearTimeout(timer)
    this.#onReply = undefined
  }
}

function isManifestValid({ header, buckets }: CheckpointManifest, rules: RestoreRules): boolean {
  return (
    buckets.length === STATE_TREE_BUCKET_COUNT &&
    rootDigestOf(buckets) === unlessMalformed(() => rules.read(header).root)
  )
}
