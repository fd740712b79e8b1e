import { rmSync } from "node:fs"
import { join } from "node:path"
import type { Salvage } from "@lockstep/actor"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"
import { encodeJsonFile, readJsonFile } from "./json-file.ts"
import { replaceFileAtomically } from "./synced.ts"

const FORMAT = 1
const SALVAGES_MAX = 10
const RETENTION_MS = 7 * 24 * 3_600_000

/** A partition's first salvages, for a week. They outlast a restart, whose checkpoint often is their cause. */
export class SalvageFile {
  readonly #file: string | undefined
  #kept: { readonly sinceMs: number; readonly salvages: ReadonlyArray<Salvage> } | undefined

  constructor(dataDir: string | undefined, of: ReplicaLocation) {
    this.#file = dataDir && join(dataDir, `${fileStemOf(of)}.salvages.json`)
    this.#attempt((file) => {
      const { format, sinceMs, salvages } = Object(readJsonFile(file))
      if (format === FORMAT && Array.isArray(salvages) && sinceMs > 0) this.#kept = { sinceMs, salvages }
    })
  }

  get salvages(): ReadonlyArray<Salvage> {
    if (this.#kept !== undefined && Date.now() - this.#kept.sinceMs > RETENTION_MS) this.erase()
    return this.#kept?.salvages ?? []
  }

  add({ type, key, path, reason }: Salvage): void {
    const { salvages } = this
    if (salvages.length >= SALVAGES_MAX || salvages.some((one) => one.type === type && one.key === key))
      return
    this.#kept = { sinceMs: Date.now(), salvages: [...salvages, { type, key, path, reason }] }
    this.#attempt((file) => replaceFileAtomically(file, encodeJsonFile({ format: FORMAT, ...this.#kept })))
  }

  erase(): void {
    this.#kept = undefined
    this.#attempt(rmSync)
  }

  #attempt(use: (file: string) => void): void {
    try {
      if (this.#file !== undefined) use(this.#file)
    } catch {
      // The replica's log has each salvage too, and checkpoints report a faulty disk.
    }
  }
}
