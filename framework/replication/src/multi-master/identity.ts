import { digest, ReplicaId } from "@lockstep/core"
import { type VersionVector, Writer } from "../merging/version.ts"
import type { Message, Run } from "./message.ts"

/** So long from its start a replica waits for the others to say that its disk has lost nothing, milliseconds. */
const PROOF_MS = 250

/**
 * Under which name a replica writes. A disk may be an older copy of itself: then peers have records that it has made and does not know, and would take its next ones
 * for these. So it goes on under its name only where every other replica has heard this run, and has nothing of that name that is missing here. Otherwise it takes a new life.
 */
export class Identity {
  readonly run: Run
  readonly #replica: ReplicaId
  /** The name that is on the disk. */
  readonly #former: Writer | undefined
  readonly #peers: ReadonlyArray<ReplicaId>
  /** What peers had received when they had heard this run. What an earlier one has sent does not reach them any more. */
  readonly #seen = new Map<ReplicaId, VersionVector>()
  #writer: Writer | undefined
  #beganAtMs: number | undefined

  constructor(of: {
    readonly replica: ReplicaId
    readonly incarnation: string
    readonly former: Writer | undefined
    readonly peers: ReadonlyArray<ReplicaId>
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
  hear(from: ReplicaId, { seen, pending, heard }: Message & { readonly _tag: "Seen" }): void {
    if (heard.get(this.#replica) !== this.run || this.#seen.has(from)) return
    const received = seen.copy()
    received.merge(pending)
    this.#seen.set(from, received)
  }

  /** Whether all that this replica has ever told anybody is here. */
  isWhole(applied: VersionVector): boolean {
    const isHere = ([writer, seq]: readonly [Writer, number]): boolean =>
      !isOf(writer, this.#replica) || seq <= applied.last(writer)
    return this.#peers.every((peer) => this.#seen.get(peer)?.entries().every(isHere) === true)
  }

  /** The name, which is needed now; undefined while that is not known. */
  writer(applied: VersionVector, nowMs: number): Writer | undefined {
    if (this.#writer !== undefined) return this.#writer
    this.#beganAtMs ??= nowMs
    if (this.#former !== undefined && this.isWhole(applied)) this.#writer = this.#former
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
