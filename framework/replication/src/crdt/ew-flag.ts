import { Crdt, NODE_REF_SYMBOL } from "./crdt.ts"
import { NodeKind } from "./node-kind.ts"

/**
 * Enable-wins flag: a boolean CRDT, initially false. If `enable` and `disable` are concurrent, `enable` wins.
 *
 * @example
 * ```ts
 * import { EWFlag } from "lockstep"
 *
 * const starred = new EWFlag() // in an actor: readonly starred = new EWFlag()
 * starred.enable()
 * console.log(starred.value) // true
 * ```
 */
export class EWFlag extends Crdt {
  constructor() {
    super(NodeKind.Flag)
  }

  /** Sets the flag. */
  enable(): void {
    this[NODE_REF_SYMBOL].assign("")
  }

  /** Clears the flag, unless another replica enables it concurrently. */
  disable(): void {
    this[NODE_REF_SYMBOL].clear()
  }

  /** Whether the flag is set. */
  get value(): boolean {
    return this[NODE_REF_SYMBOL].node !== undefined
  }
}
