import { digest, ReplicaId } from "@lockstep/core"
import { type VersionVector, Writer } from "../../crdt/version.ts"
import type { Message, Run } from "./message.ts"

/** So long from its start a replica waits for the others to say that its disk has lost nothing, milliseconds. */
const PROOF_MS = 250

type Seen = Message & { readonly _tag: "Seen" }

/**
 * Under which name a replica writes. A disk may be an older copy of itself: then peers have records that it has made and does not know, and would take its next ones
 * for these. So it goes on under its name only where every other replica has heard this run, and has nothing of that name that is missing here. Otherwise it takes a new life.
 */
export class Identity {
  readonly run: Run
  readonly #replica: ReplicaId
  /** The name that is on the disk. */
  readonly #former: Writer | undefined
  readonly #peers: () => ReadonlyArray<ReplicaId>
  /** What peers said when they had heard this run, and what they said last. What an earlier one has sent does not reach them any more. */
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

  /** Time passes: the wait for the others counts from the first tick. */
  tick(nowMs: number): void {
    this.#beganAtMs ??= nowMs
  }

  /** A peer says what it has seen, and which runs it has heard. */
  hear(from: ReplicaId, last: Seen): void {
    if (last.heard.get(this.#replica) !== this.run) return
    // A restarted peer may have lost what it reported, perhaps after passing it on: all must report again.
    if ((this.#said.get(from)?.last.run ?? last.run) !== last.run) this.#said.clear()
    this.#said.set(from, { first: this.#said.get(from)?.first ?? last, last })
  }

  /** Whether all that this replica has ever told anybody is here, but for records that nobody can apply because their causes are lost. */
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

  /** Whether nobody has a record with one of the numbers that would come next. */
  #mayGoOn(former: Writer, applied: VersionVector): boolean {
    const isLast = [...this.#said.values()].every(
      ({ first }) => first.pending.last(former) <= applied.last(former),
    )
    return isLast && this.isWhole(applied)
  }

  /** The name, which is needed now; undefined while that is not known. */
  writer(applied: VersionVector, nowMs: number): Writer | undefined {
    if (this.#writer !== undefined) return this.#writer
    this.#beganAtMs ??= nowMs
    if (this.#former !== undefined && this.#mayGoOn(this.#former, applied)) this.#writer = this.#former
    else if (this.#former === undefined || nowMs >= this.#beganAtMs + PROOF_MS)
      this.#writer = Writer(this.#replica, this.run)
    return this.#writer
  }
}

/** Who writes under this name. */
export function replicaOf(writer: Writer): ReplicaId {
  return ReplicaId(writer.slice(0, writer.lastIndexOf("~")))
}

/** Whether it is a name that this replica has written under. */
export function isOf(writer: Writer, replica: string): boolean {
  return writer.startsWith(`${replica}~`)
}
