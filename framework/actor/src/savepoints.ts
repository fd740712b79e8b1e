import { Unsupported } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import type { ConvergingState } from "./converging-state.ts"
import { guard } from "./guard.ts"
import { Asleep, revive, stateOf } from "./row.ts"

/** Returns a new instance of an actor in the state that it had before a command. */
export type Restore = () => object

/**
 * Savepoints for one batch of commands that run once, and so cannot be repeated after a failure. Converging
 * state undoes its operations. Plain state returns to its row; only a command that follows another one on the
 * same actor needs a copy.
 */
export class Savepoints {
  readonly #state: ConvergingState | undefined
  readonly #writer: string | undefined
  #copiedBytes = 0

  constructor(state: ConvergingState | undefined, writer: string | undefined) {
    this.#state = state
    this.#writer = writer
  }

  /** The rest of the batch is postponed, so that copying does not stall the replica. */
  get isFull(): boolean {
    return this.#copiedBytes > COPIED_BYTES_MAX
  }

  /** `row`: the actor's row, if no call has run on it since. */
  take(definition: ActorDefinition, actor: object, row: Uint8Array | undefined): Restore | Unsupported {
    const state = this.#state
    if (state !== undefined) {
      const undo = state.savepoint(actor)
      if (undo instanceof Unsupported) return undo
      return () => guard.silently(() => state.wake(definition, undo(), this.#writer))
    }
    if (row !== undefined) return () => new Asleep(row).wake(definition, { runs: 1 }).actor
    const copy = stateOf(actor)
    if (copy instanceof Unsupported) return copy
    this.#copiedBytes += copy.length
    return () => revive(definition, copy)
  }
}

const COPIED_BYTES_MAX = 8 * 1024 * 1024
