import { existsSync, rmSync, writeFileSync } from "node:fs"
import { dirname } from "node:path"
import { fsyncPath } from "./synced.ts"

/**
 * A marker file that exists while a replica is on probation, meaning that it does not vote until its peers
 * confirm its state. The file makes probation survive a restart.
 */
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
    writeFileSync(
      this.#file,
      "This replica's state diverged. While this file exists, the replica does not vote. The replica deletes the file once enough other replicas confirm its state.\n",
      { flush: true },
    )
    fsyncPath(dirname(this.#file))
  }

  end(): void {
    rmSync(this.#file, { force: true })
  }
}
