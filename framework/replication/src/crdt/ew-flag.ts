import { Crdt, NODE_REF } from "./crdt.ts"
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

  enable(): void {
    this[NODE_REF].assign("")
  }

  disable(): void {
    this[NODE_REF].clear()
  }

  get value(): boolean {
    return this[NODE_REF].node !== undefined
  }
}
