import { digest, ReplicaId } from "@lockstep/core"
import { type VersionVector, WriterId } from "../../crdt/version.ts"
import type { PeerMessage, IncarnationId } from "./message.ts"
import { RESEND_MARK } from "./request.ts"

/**
 * How long a restarted replica waits for its peers to confirm that it has lost none of its own records.
 * Without that confirmation, the replica numbers its new records under a new writer id (its key in version
 * vectors).
 */
const CONFIRMATION_TIMEOUT_MS = 250

type Seen = PeerMessage & { readonly _tag: "Seen" }

/**
 * Chooses the writer id, which is this replica's key in version vectors. The replica numbers its records
 * under that id.
 *
 * Reusing the id after a restart can be unsafe, because the disk may have been restored from an older backup.
 * The replica would then reuse sequence numbers, and peers would drop the new records as duplicates.
 *
 * The replica therefore reuses its previous id only if two conditions hold. Every peer has noticed the
 * restart, and no peer holds a record that this replica created and then lost. Otherwise the replica takes a
 * new id.
 */
export class WriterIdSelector {
  readonly run: IncarnationId
  /** The name under which clients know this process. */
  readonly publicRun: IncarnationId
  readonly #replica: ReplicaId
  /**
   * The writer id (the replica's key in version vectors) that this replica used before it restarted.
   * Undefined if the disk holds none.
   */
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
    this.publicRun = this.run + RESEND_MARK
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
   * Whether the replica can safely keep using `former`, its writer id from before the restart. Reuse is
   * unsafe if a peer holds a record under that id which this replica has lost, because the replica would
   * assign the same sequence number again.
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

/** Returns the id of the replica that uses the given writer id (a key in version vectors). */
export function replicaIdOfWriterId(writer: WriterId): ReplicaId {
  return ReplicaId(writer.slice(0, writer.lastIndexOf("~")))
}

/** Whether `replica` is the replica that uses the given writer id (a key in version vectors). */
export function writerIdBelongsToReplica(writer: WriterId, replica: string): boolean {
  return writer.startsWith(`${replica}~`)
}
