import { closeSync, openSync, readFileSync, rmSync, writeSync } from "node:fs"
import { join } from "node:path"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"
import { isStoredRecord, type StoredRecord } from "./stuck-file.ts"
import { PRIVATE_FILE_MODE } from "./private-files.ts"

/** The log entry that a process is executing, and the execution within it if that is known. */
export interface Trail {
  readonly seq: number
  readonly record?: StoredRecord
}

/**
 * A file in `dataDir` that tells the next incarnation where its process has died, if V8 or the kernel left no time for
 * a record. It is a hint: writes are not synced, and a failed write removes the file.
 */
export class TrailFile {
  /** The trail of the previous incarnation. */
  readonly found: Trail | undefined
  readonly #file: string
  readonly #logId: string
  #descriptor: number | undefined
  #isEmpty = true

  constructor(dataDir: string, of: ReplicaLocation & { readonly logId: string }) {
    this.#file = join(dataDir, `${fileStemOf(of)}.trail`)
    this.#logId = of.logId
    this.found = this.#read()
  }

  write(trail: Trail): void {
    this.#overwrite(JSON.stringify({ logId: this.#logId, ...trail }))
  }

  clear(): void {
    if (!this.#isEmpty) this.#overwrite("")
  }

  remove(): void {
    try {
      if (this.#descriptor !== undefined) closeSync(this.#descriptor)
      rmSync(this.#file, { force: true })
    } catch {
      // A leftover file is harmless once it has been cleared.
    }
    this.#descriptor = undefined
    this.#isEmpty = true
  }

  /** Only the first line counts, which saves the call that would truncate the file. */
  #overwrite(line: string): void {
    const bytes = Buffer.from(`${line}\n`)
    try {
      this.#descriptor ??= openSync(this.#file, "w", PRIVATE_FILE_MODE)
      this.#isEmpty = line === ""
      if (writeSync(this.#descriptor, bytes, 0, bytes.length, 0) === bytes.length) return
    } catch {
      // A full disk must not stop the replay.
    }
    this.remove() // what is left of the previous line would blame the wrong entry
  }

  #read(): Trail | undefined {
    try {
      const { logId, seq, record } = JSON.parse(readFileSync(this.#file, "utf8").split("\n", 1)[0] ?? "")
      const isValid = Number.isSafeInteger(seq) && (record === undefined || isStoredRecord(record))
      return isValid && logId === this.#logId ? { seq, record } : undefined
    } catch {
      return undefined // missing, empty or damaged
    }
  }
}
