import type { ReplicaId } from "@lockstep/core"
import { VersionVector } from "../merging/version.ts"
import { isOf } from "./identity.ts"
import type { Message, Run } from "./message.ts"

/** What an earlier run of a peer has sent may come for so long, milliseconds. */
const LATE_MS = 10_000
/** Who has said nothing for so long cannot be reached, milliseconds: all say something each second. */
const PRESENT_MS = 3000
/** What somebody has, and was not received, is asked for after so long, and again after so long, milliseconds. */
const MISSED_MS = 50
const AGAIN_MS = 250

interface Peer {
  run: Run
  former: Run | undefined
  /** Since when it is in this run, as far as is known. */
  sinceMs: number
  heardAtMs: number
  /** What it has on its disk, as it said last. */
  seen: VersionVector | undefined
  /** What all that it writes is known to have seen, where all that it had written by then is here, too; and what may be that next. */
  known: VersionVector | undefined
  next: Pick<Seen, "seen" | "since"> | undefined
  /** Since when it has something that is missing here. */
  missedSinceMs: number | undefined
  askedAtMs: number
}

type Seen = Message & { readonly _tag: "Seen" }

/** What the other replicas of the partition are known to have. */
export class Peers {
  readonly #peers = new Map<ReplicaId, Peer>()

  /** Which run of each was heard last. */
  get heard(): ReadonlyMap<ReplicaId, Run> {
    return new Map([...this.#peers].map(([replica, { run }]) => [replica, run]))
  }

  seenBy(replica: ReplicaId): VersionVector | undefined {
    return this.#peers.get(replica)?.seen
  }

  /** Somebody says something in this run. `"former"`: another run of it has begun since. */
  hear(from: ReplicaId, run: Run, nowMs: number): "new" | "known" | "former" {
    const peer = this.#peers.get(from)
    if (peer?.run === run) {
      peer.heardAtMs = nowMs
      return "known"
    }
    if (peer?.former === run && nowMs < peer.sinceMs + LATE_MS) return "former"
    const unknown = {
      seen: undefined,
      known: undefined,
      next: undefined,
      missedSinceMs: undefined,
      askedAtMs: Number.NEGATIVE_INFINITY,
    }
    this.#peers.set(from, { run, former: peer?.run, sinceMs: nowMs, heardAtMs: nowMs, ...unknown })
    return "new"
  }

  saw(from: ReplicaId, { seen, since }: Seen): void {
    const peer = this.#peers.get(from)
    if (peer === undefined) return
    peer.seen = seen
    peer.next ??= { seen, since }
  }

  /** Whether somebody who is there has something that is missing here. */
  isAhead(applied: VersionVector, nowMs: number): boolean {
    return [...this.#peers.values()].some(
      ({ seen, heardAtMs }) => seen !== undefined && !applied.covers(seen) && nowMs < heardAtMs + PRESENT_MS,
    )
  }

  /** Whether somebody has all of this. */
  holds(seen: VersionVector): boolean {
    return [...this.#peers.values()].some((peer) => peer.seen?.covers(seen) === true)
  }

  /**
   * What all of these have, and whoever else was heard, and everything that was written without having seen it is here: nothing will come that is concurrent to it. (Baquero, Almeida and Shoker,
   * Pure operation-based replicated data types, 2017: causal stability.)
   */
  stable(members: ReadonlyArray<ReplicaId>, applied: VersionVector, since: VersionVector): VersionVector {
    let stable = since.copy()
    if (!members.every((member) => this.#peers.has(member))) return NOTHING
    for (const [member, peer] of this.#peers) {
      if (peer.next !== undefined && hasAllOf(member, peer.next.seen, applied)) {
        peer.known = peer.next.since
        peer.next = undefined
      }
      if (peer.known === undefined) return NOTHING
      if (!peer.known.covers(stable)) stable = stable.meet(peer.known)
    }
    return stable
  }

  /** Whom to ask for what is missing here, if it has been for a while. */
  toAsk(applied: VersionVector, nowMs: number): ReplicaId | undefined {
    let found: ReplicaId | undefined
    for (const [replica, peer] of this.#peers) {
      if (peer.seen === undefined || applied.covers(peer.seen)) peer.missedSinceMs = undefined
      else if (nowMs >= (peer.missedSinceMs ??= nowMs) + MISSED_MS && nowMs >= peer.askedAtMs + AGAIN_MS)
        found ??= replica
    }
    if (found !== undefined) this.asked(found, nowMs)
    return found
  }

  asked(replica: ReplicaId, nowMs: number): void {
    const peer = this.#peers.get(replica)
    if (peer !== undefined) peer.askedAtMs = nowMs
  }
}

/** Whether all that this replica has written itself, as far as it had seen that, is applied here. */
function hasAllOf(replica: ReplicaId, seen: VersionVector, applied: VersionVector): boolean {
  return seen.entries().every(([writer, seq]) => !isOf(writer, replica) || seq <= applied.last(writer))
}

const NOTHING = new VersionVector()
