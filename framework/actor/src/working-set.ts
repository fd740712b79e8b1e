import type { ActorDefinition } from "./actor-class.ts"
import type { ResidentActor } from "./resident-actor.ts"

/** The heap is measured once per this many calls. While it is crowded, about as many actors stay decoded. */
export const CALLS_PER_HEAP_CHECK = 16

/**
 * Stops a state machine's heap from growing while it is crowded: an actor that calls have used is serialized as soon
 * as a few others have been used. A checkpoint would come too late, because one batch of short commands can build
 * more objects than the heap holds. Replicas may serialize different actors, which no call can observe.
 */
export class WorkingSet {
  readonly #isHeapCrowded: (() => boolean) | undefined
  /** The actors that calls have used while the heap was crowded, oldest first. */
  readonly #used = new Map<ResidentActor, ActorDefinition>()
  #isCrowded = false
  #callsUntilCheck = 0

  constructor(isHeapCrowded: (() => boolean) | undefined) {
    this.#isHeapCrowded = isHeapCrowded
  }

  /** Call this before a call runs on the actor. It never serializes that actor. */
  use(definition: ActorDefinition, resident: ResidentActor): void {
    if (--this.#callsUntilCheck < 0) this.#check()
    if (!this.#isCrowded) return
    this.#used.set(resident, definition)
    if (this.#used.size <= CALLS_PER_HEAP_CHECK) return
    for (const [oldest, itsClass] of this.#used) {
      this.#used.delete(oldest)
      return oldest.serialize(itsClass)
    }
  }

  #check(): void {
    this.#callsUntilCheck = CALLS_PER_HEAP_CHECK
    this.#isCrowded = this.#isHeapCrowded?.() === true
    if (!this.#isCrowded && this.#used.size > 0) this.#used.clear()
  }
}
