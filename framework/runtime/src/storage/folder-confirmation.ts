import { randomUUID } from "node:crypto"
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"

const PROCESS_ID = randomUUID()

/**
 * A file with the id of the process to which the log has shown that this folder is the replica's latest. Once the
 * log is lost, only that process knows. Any other process may have been started on an older disk.
 */
export class FolderConfirmation {
  readonly #file: string
  #isWritten = false

  constructor(dataDir: string, of: ReplicaLocation) {
    this.#file = join(dataDir, `${fileStemOf(of)}.confirmed`)
  }

  get isValid(): boolean {
    return existsSync(this.#file) && readFileSync(this.#file, "utf8") === PROCESS_ID
  }

  confirmIf(isLatest: () => boolean): void {
    if (this.#isWritten || !isLatest()) return
    try {
      writeFileSync(this.#file, PROCESS_ID)
      this.#isWritten = true
    } catch {
      // The disk may be full. Until a later call succeeds, a rebuild asks for consent.
    }
  }

  revoke(): void {
    rmSync(this.#file, { force: true })
    this.#isWritten = false
  }
}
