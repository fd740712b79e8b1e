import { Converging, SITE } from "./converging.ts"
import { Kind } from "./kind.ts"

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
export class EWFlag extends Converging {
  constructor() {
    super(Kind.Flag)
  }

  enable(): void {
    this[SITE].assign("")
  }

  disable(): void {
    this[SITE].clear()
  }

  get value(): boolean {
    return this[SITE].place !== undefined
  }
}
