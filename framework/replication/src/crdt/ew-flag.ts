import { Converging, SITE } from "./converging.ts"
import { Kind } from "./kind.ts"

/** Yes or no. Of an `enable` and a `disable` that did not see each other, the `enable` wins. */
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
