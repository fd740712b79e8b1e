import { digest, ReplicaId } from "@lockstep/core"
import { type VersionVector, WriterId } from "../../crdt/version.ts"
import type { PeerMessage, IncarnationId } from "./message.ts"

/**
 * How long after startup a replica waits for its peers to confirm that its disk has lost none of its own
 * records.
 */
const CONFIRMATION_TIMEOUT_MS = 250

type Seen = PeerMessage & { readonly _tag: "Seen" }

/**
 * Chooses the writer name under which this replica creates records.
 *
 * The disk may have been restored from an older copy. Peers then hold records that this replica created but
 * has forgotten, and would mistake its new records for them. The previous name is therefore reused only if
 * every peer has acknowledged this incarnation and holds no record of that name that is missing here.
 * Otherwise the replica takes a new name.
 */
export class WriterIdentity {
  readonly run: IncarnationId
  readonly #replica: ReplicaId
  /** The writer name found on disk, if any. */
  readonly #previousWriter: WriterId | undefined
  readonly #peers: () => ReadonlyArray<ReplicaId>
  /**
   * Each peer's first and latest `Seen` message since it acknowledged this incarnation. From then on the peer
   * ignores messages of earlier incarnations.
   */
  readonly #peerReports = new Map<ReplicaId, { readonly first: Seen; readonly last: Seen }>()
  #writer: WriterId | undefined
  #startedAtMs: number | undefined

  constructor(of: {
    readonly replica: ReplicaId
    readonly incarnation: string
    readonly former: WriterId | undefined
    readonly peers: () => ReadonlyArray<ReplicaId>
  }) {
    this.run = digest(of.incarnation).slice(0, 8)
    this.#replica = of.replica
    this.#previousWriter = of.former
    this.#peers = of.peers
  }

  /** Starts the confirmation timeout on the first tick. */
  tick(nowMs: number): void {
    this.#startedAtMs ??= nowMs
  }

  /** Records a peer's `Seen` message. Ignores it unless it acknowledges this incarnation. */
  handleSeen(from: ReplicaId, last: Seen): void {
    if (last.heard.get(this.#replica) !== this.run) return
    // A restarted peer may have lost records that it reported, perhaps after forwarding them, so all peers
    // must report again.
    if ((this.#peerReports.get(from)?.last.run ?? last.run) !== last.run) this.#peerReports.clear()
    this.#peerReports.set(from, { first: this.#peerReports.get(from)?.first ?? last, last })
  }

  /**
   * Whether every record that this replica ever sent to a peer is applied here. Records that no replica can
   * apply, because their dependencies are lost, do not count.
   */
  hasAllOwnRecords(applied: VersionVector): boolean {
    const isApplied = (vector: VersionVector): boolean =>
      vector
        .entries()
        .every(([writer, seq]) => !isWriterOf(writer, this.#replica) || seq <= applied.last(writer))
    const peers = this.#peers()
    const all = peers.flatMap((peer) => this.#peerReports.get(peer) ?? [])
    const hasAllCauses = ({ seen }: Seen): boolean => all.every(({ first }) => seen.covers(first.seen))
    return (
      all.length === peers.length &&
      all.every(
        ({ first, last }) =>
          isApplied(first.seen) &&
          (isApplied(first.pending) || (hasAllCauses(last) && isApplied(last.seen) && isApplied(last.due))),
      )
    )
  }

  /**
   * Whether the previous writer name is safe to reuse: no peer holds a record with a sequence number that
   * would be assigned next.
   */
  #canReuse(former: WriterId, applied: VersionVector): boolean {
    const isLast = [...this.#peerReports.values()].every(
      ({ first }) => first.pending.last(former) <= applied.last(former),
    )
    return isLast && this.hasAllOwnRecords(applied)
  }

  /**
   * Returns the writer name, choosing it on first use. Returns undefined while peers have yet to confirm the
   * previous name.
   */
  writer(applied: VersionVector, nowMs: number): WriterId | undefined {
    if (this.#writer !== undefined) return this.#writer
    this.#startedAtMs ??= nowMs
    if (this.#previousWriter !== undefined && this.#canReuse(this.#previousWriter, applied))
      this.#writer = this.#previousWriter
    else if (this.#previousWriter === undefined || nowMs >= this.#startedAtMs + CONFIRMATION_TIMEOUT_MS)
      this.#writer = WriterId(this.#replica, this.run)
    return this.#writer
  }
}

/** Returns the replica that owns a writer name. */
export function replicaOfWriter(writer: WriterId): ReplicaId {
  return ReplicaId(writer.slice(0, writer.lastIndexOf("~")))
}

/** Whether the writer name belongs to `replica`. */
export function isWriterOf(writer: WriterId, replica: string): boolean {
  return writer.startsWith(`${replica}~`)
}
