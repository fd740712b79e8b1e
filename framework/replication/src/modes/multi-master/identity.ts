import { digest, ReplicaId } from "@lockstep/core"
import { type VersionVector, Writer } from "../../crdt/version.ts"
import type { Message, Run } from "./message.ts"

/**
 * How long after startup a replica waits for its peers to confirm that its disk has lost none of its own
 * records.
 */
const PROOF_MS = 250

type Seen = Message & { readonly _tag: "Seen" }

/**
 * Chooses the writer name under which this replica creates records.
 *
 * The disk may have been restored from an older copy. Peers then hold records that this replica created but
 * has forgotten, and would mistake its new records for them. The previous name is therefore reused only if
 * every peer has acknowledged this incarnation and holds no record of that name that is missing here.
 * Otherwise the replica takes a new name.
 */
export class Identity {
  readonly run: Run
  readonly #replica: ReplicaId
  /** The writer name found on disk, if any. */
  readonly #former: Writer | undefined
  readonly #peers: () => ReadonlyArray<ReplicaId>
  /**
   * Each peer's first and latest `Seen` message since it acknowledged this incarnation. From then on the peer
   * ignores messages of earlier incarnations.
   */
  readonly #said = new Map<ReplicaId, { readonly first: Seen; readonly last: Seen }>()
  #writer: Writer | undefined
  #beganAtMs: number | undefined

  constructor(of: {
    readonly replica: ReplicaId
    readonly incarnation: string
    readonly former: Writer | undefined
    readonly peers: () => ReadonlyArray<ReplicaId>
  }) {
    this.run = digest(of.incarnation).slice(0, 8)
    this.#replica = of.replica
    this.#former = of.former
    this.#peers = of.peers
  }

  /** Starts the confirmation timeout on the first tick. */
  tick(nowMs: number): void {
    this.#beganAtMs ??= nowMs
  }

  /** Records a peer's `Seen` message. Ignores it unless it acknowledges this incarnation. */
  hear(from: ReplicaId, last: Seen): void {
    if (last.heard.get(this.#replica) !== this.run) return
    // A restarted peer may have lost records that it reported, perhaps after forwarding them, so all peers
    // must report again.
    if ((this.#said.get(from)?.last.run ?? last.run) !== last.run) this.#said.clear()
    this.#said.set(from, { first: this.#said.get(from)?.first ?? last, last })
  }

  /**
   * Whether every record that this replica ever sent to a peer is applied here. Records that no replica can
   * apply, because their dependencies are lost, do not count.
   */
  isWhole(applied: VersionVector): boolean {
    const isHere = (vector: VersionVector): boolean =>
      vector.entries().every(([writer, seq]) => !isOf(writer, this.#replica) || seq <= applied.last(writer))
    const peers = this.#peers()
    const all = peers.flatMap((peer) => this.#said.get(peer) ?? [])
    const hasAllCauses = ({ seen }: Seen): boolean => all.every(({ first }) => seen.covers(first.seen))
    return (
      all.length === peers.length &&
      all.every(
        ({ first, last }) =>
          isHere(first.seen) &&
          (isHere(first.pending) || (hasAllCauses(last) && isHere(last.seen) && isHere(last.due))),
      )
    )
  }

  /**
   * Whether the previous writer name is safe to reuse: no peer holds a record with a sequence number that
   * would be assigned next.
   */
  #mayGoOn(former: Writer, applied: VersionVector): boolean {
    const isLast = [...this.#said.values()].every(
      ({ first }) => first.pending.last(former) <= applied.last(former),
    )
    return isLast && this.isWhole(applied)
  }

  /**
   * Returns the writer name, choosing it on first use. Returns undefined while peers have yet to confirm the
   * previous name.
   */
  writer(applied: VersionVector, nowMs: number): Writer | undefined {
    if (this.#writer !== undefined) return this.#writer
    this.#beganAtMs ??= nowMs
    if (this.#former !== undefined && this.#mayGoOn(this.#former, applied)) this.#writer = this.#former
    else if (this.#former === undefined || nowMs >= this.#beganAtMs + PROOF_MS)
      this.#writer = Writer(this.#replica, this.run)
    return this.#writer
  }
}

/** Returns the replica that owns a writer name. */
export function replicaOf(writer: Writer): ReplicaId {
  return ReplicaId(writer.slice(0, writer.lastIndexOf("~")))
}

/** Whether the writer name belongs to `replica`. */
export function isOf(writer: Writer, replica: string): boolean {
  return writer.startsWith(`${replica}~`)
}
