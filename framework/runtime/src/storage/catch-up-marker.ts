import { existsSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { ReplicaStatus } from "@lockstep/replication"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"
import { fsyncPath } from "./synced.ts"

/**
 * An empty file that exists from the start of a primary or backup until it holds all records that the log calls
 * committed. If the log is lost, only this file tells a rebuild that the folder may be empty or outdated.
 */
export class CatchUpMarker {
  readonly #dataDir: string
  readonly #file: string
  #isSet: boolean

  constructor(dataDir: string, of: ReplicaLocation) {
    this.#dataDir = dataDir
    this.#file = join(dataDir, `${fileStemOf(of)}.catching-up`)
    this.#isSet = existsSync(this.#file)
  }

  get isSet(): boolean {
    return this.#isSet
  }

  set(): void {
    writeFileSync(this.#file, "")
    fsyncPath(this.#dataDir)
    this.#isSet = true
  }

  update(replica: { readonly status: ReplicaStatus }): void {
    if (!this.#isSet || replica.status.term?.hasCopiedRecords !== true) return
    rmSync(this.#file, { force: true })
    this.#isSet = false
  }
}
