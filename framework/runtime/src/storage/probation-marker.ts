import { closeSync, existsSync, fsyncSync, openSync, rmSync, writeSync } from "node:fs"
import { dirname } from "node:path"
import { fsyncPath } from "./synced.ts"

/** A marker file that exists while a replica is on probation, so probation survives a restart. */
export class ProbationMarker {
  readonly #file: string

  constructor(file: string) {
    this.#file = file
  }

  get isOpen(): boolean {
    return existsSync(this.#file)
  }

  /** Creates the marker file. The file is durable on return. */
  begin(): void {
    const file = openSync(this.#file, "w")
    try {
      writeSync(file, "this replica was wrong: it does not vote before f+1 others attest what it computes\n")
      fsyncSync(file)
    } finally {
      closeSync(file)
    }
    fsyncPath(dirname(this.#file))
  }

  end(): void {
    rmSync(this.#file, { force: true })
  }
}
