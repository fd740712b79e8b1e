import { decodeEnvelope, digest, type ReplicaId } from "@lockstep/core"
import { decode, Question } from "@lockstep/replication/leaderless"
import type { CallRecord } from "../caller.ts"
import type { World } from "../world.ts"

/** Whom callers have relied on for each call, and whether those still run. */
export class Attempts {
  readonly #world: World
  readonly #asked: Array<readonly [ReplicaId, Uint8Array]> = []
  /** How the names of its sessions begin in this life, by replica. */
  readonly #runs = new Map<ReplicaId, string>()

  constructor(world: World) {
    this.#world = world
  }

  begins(replica: ReplicaId, incarnation: string): void {
    this.#runs.set(replica, digest(incarnation).slice(0, 8))
  }

  asks(replica: ReplicaId, bytes: Uint8Array): void {
    this.#asked.push([replica, bytes])
  }

  /** Its coordinator has ended, and so has a witness, or it had none. While faults go on, callers try in any case. */
  isHopeless({ id }: CallRecord): boolean {
    if (this.#world.healedAtMs === 0) return false
    for (const [coordinator, bytes] of this.#asked.toReversed()) {
      const question = decode(Question, bytes)
      if (question._tag !== "Execute") continue
      const { envelope, session, witnesses } = question
      const batch = decodeEnvelope(envelope)
      if (batch._tag !== "Batch" || !batch.traces.includes(id)) continue
      return (
        this.#hasEnded([coordinator, session]) && (witnesses.length === 0 || witnesses.some(this.#hasEnded))
      )
    }
    return false
  }

  readonly #hasEnded = ([name, session]: readonly [ReplicaId, string]): boolean =>
    !session.startsWith(this.#runs.get(name) ?? "") ||
    this.#world.replicas.some(({ replica, isRetired }) => replica === name && isRetired)
}
