import { digest, ReplicaId } from "@lockstep/core"
import { type VersionVector, WriterId } from "../../crdt/version.ts"
import type { PeerMessage, IncarnationId } from "./message.ts"

/**
 * Maximum time after startup that a replica waits for its peers to confirm that the replica still has every
 * record that it created. Without that confirmation, the replica switches to a new writer id.
 */
const CONFIRMATION_TIMEOUT_MS = 250

type Seen = PeerMessage & { readonly _tag: "Seen" }

/**
 * Chooses the writer id under which this replica numbers its records in version vectors.
 *
 * The disk may have been restored from an older backup. Peers then hold records that this replica created but
 * has lost, and they would drop new records with the same sequence numbers as duplicates. The replica
 * therefore reuses its previous writer id only if every peer has noticed the restart and holds no such lost
 * record. Otherwise the replica takes a new writer id.
 */
export class WriterIdentity {
  readonly run: IncarnationId
  readonly #replica: ReplicaId
  /** The writer name found on disk, if any. */
  readonly #previousWriter: WriterId | undefined
  readonly #peers: () => ReadonlyArray<ReplicaId>
  /**
   * For each peer, the first and the latest `Seen` message (progress report) that lists this replica's
   * current process. A peer that has sent such a message ignores messages from earlier processes of this
   * replica.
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

  /**
   * On the first call, starts the timeout within which peers must confirm that this replica can safely reuse
   * its previous writer id.
   */
  tick(nowMs: number): void {
    this.#startedAtMs ??= nowMs
  }

  /**
   * Stores a peer's progress report (`Seen` message). The report is ignored unless it shows that the peer
   * knows this replica's current process.
   */
  handleSeen(from: ReplicaId, last: Seen): void {
    if (last.heard.get(this.#replica) !== this.run) return
    // A restarted peer may have lost records that it reported, perhaps after forwarding them, so all peers
    // must report again.
    if ((this.#peerReports.get(from)?.last.run ?? last.run) !== last.run) this.#peerReports.clear()
    this.#peerReports.set(from, { first: this.#peerReports.get(from)?.first ?? last, last })
  }

  /**
   * Whether this replica has applied every record that it ever created and sent to a peer, including before a
   * restart. The check ignores records that no replica can apply because their dependencies are lost.
   */
  hasAllOwnRecords(applied: VersionVector): boolean {
    const isApplied = (vector: VersionVector): boolean =>
      vector
        .entries()
        .every(
          ([writer, seq]) => !writerIdBelongsToReplica(writer, this.#replica) || seq <= applied.last(writer),
        )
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
   * Returns the writer id under which this replica numbers its records, and chooses the id on first use.
   * Returns undefined while the replica is waiting for its peers to confirm that the id from before the
   * restart is safe to reuse.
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
export function replicaIdOfWriterId(writer: WriterId): ReplicaId {
  return ReplicaId(writer.slice(0, writer.lastIndexOf("~")))
}

/** Whether the writer name belongs to `replica`. */
export function writerIdBelongsToReplica(writer: WriterId, replica: string): boolean {
  return writer.startsWith(`${replica}~`)
}
