import type { ReplicaOutput } from "../protocol/mode.ts"

/** Results that are younger than this may still be on their way to a caller. */
const SETTLE_MS = 1000
/** After this wait, the replica erases what it can and reports the obstacle. */
const WAIT_MS = 10_000

/** The steps of `lockstep compact` that differ between the modes that merge state. */
export interface ErasureSteps {
  /**
   * Works towards a state without deleted data. Returns the reason why it is not reached yet, as the predicate
   * of a sentence about this replica.
   */
  prepare(): string | undefined
  /**
   * Drops retained history, and requests a checkpoint. Returns the journal position that the checkpoint must
   * reach, or undefined if the replica has no disk.
   */
  erase(): number | undefined
}

/** One operator's request to erase the data of deleted actors from a replica. */
export class ErasureRequest<Steps extends ErasureSteps> {
  readonly steps: Steps
  readonly #id: number
  readonly #sinceMs: number
  #stage:
    | { readonly _tag: "Preparing" | "Done" }
    | { readonly _tag: "Persisting"; readonly position: number; readonly caveat: string | undefined } = {
    _tag: "Preparing",
  }

  constructor(steps: Steps, { id, nowMs }: { readonly id: number; readonly nowMs: number }) {
    this.steps = steps
    this.#id = id
    this.#sinceMs = nowMs
  }

  tick(nowMs: number): ReadonlyArray<ReplicaOutput> {
    if (this.#stage._tag !== "Preparing") return []
    const caveat = this.steps.prepare()
    if (nowMs < this.#sinceMs + (caveat === undefined ? SETTLE_MS : WAIT_MS)) return []
    const position = this.steps.erase()
    this.#stage = { _tag: "Persisting", position: position ?? 0, caveat }
    return position === undefined ? this.persisted(0) : []
  }

  /** Handles the checkpoint at journal position `position` reaching the disk. */
  persisted(position: number): ReadonlyArray<ReplicaOutput> {
    const stage = this.#stage
    if (stage._tag !== "Persisting" || position < stage.position) return []
    this.#stage = { _tag: "Done" }
    return [{ _tag: "Compacted", id: this.#id, position, caveat: stage.caveat }]
  }
}

export function unheardCaveat(peers: ReadonlyArray<string>): string {
  return `has not caught up with ${peers.join(", ")}, and may lack deletions`
}

export function deletedSumsCaveat(actors: number): string {
  return `still stores the counter sums of ${actors} deleted ${actors === 1 ? "actor" : "actors"}, because a concurrent increment may still arrive`
}
