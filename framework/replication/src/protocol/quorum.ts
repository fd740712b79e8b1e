import type { ReplicaId } from "@lockstep/core"

/** Watches the rounds in which a coordinator asks a quorum for traced calls. It changes nothing of them. */
export interface QuorumObserver {
  /** `traces`: W3C traceparents of what sent the calls. Yields what is told once how the round ended; undefined where nobody wants to know. */
  begin(round: {
    readonly kind: "read" | "write" | "write-back"
    readonly needed: number
    readonly traces: ReadonlyArray<string>
  }): ((end: RoundEnd) => void) | undefined
}

/** A round has its quorum, or has given up. The coordinator is among those who were asked. */
export interface RoundEnd {
  readonly isReached: boolean
  readonly asked: ReadonlyArray<ReplicaId>
  readonly answered: ReadonlyArray<ReplicaId>
  /** Who lacked something, and is given it. */
  readonly repaired: ReadonlyArray<ReplicaId>
}

/** What a replica adds to its status where quorums read and write. */
export interface QuorumStatus {
  /** It holds what the former owners of its actors had acknowledged. */
  readonly isFilled: boolean
  /** Copies of actors that its reads found to lack something, since it began. */
  readonly stale: number
  /** Copies of actors that it has brought up to date since it began, by what led to that. */
  readonly repaired: Readonly<Record<"read" | "hint" | "anti-entropy", number>>
  /** Writes that it is to hand to an owner who missed them: one for each actor and owner. */
  readonly hints: number
  /** Actors that it holds and does not own: it stood in for an owner, or was one. */
  readonly foreign: number
  /** How long the oldest hint has waited, and how long the last owner that missed writes took to have them all, milliseconds. */
  readonly divergedMs: number
  readonly convergedMs: number
}
