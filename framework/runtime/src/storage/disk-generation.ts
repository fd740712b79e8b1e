import { existsSync, readFileSync } from "node:fs"
import { dirname, join } from "node:path"
import zlib from "node:zlib"
import { type Connection, type LogRef, LogUnavailable, recordReplicaStart } from "@lockstep/nats"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"
import { replaceFileAtomically } from "./synced.ts"
import { createPrivateFolder } from "./private-files.ts"

const PENDING = " pending"

type Location = ReplicaLocation & { readonly logId: string; readonly dataDir: string | undefined }

/**
 * Orders the data directories that one replica has used (see design decision 19). Each directory adds a start
 * marker to the log before it acknowledges its first write, and its generation is the resulting number of markers.
 * A directory is outdated once the log holds more markers than that.
 */
export class DiskGeneration {
  readonly #connection: Connection
  readonly #of: ReplicaLocation & LogRef
  readonly #file: string | undefined
  #number = 1
  /** True until this directory has added its own start marker. */
  #isPending = false
  #isCompared = false
  #claiming: Promise<void> | undefined

  constructor(connection: Connection, of: Location) {
    this.#connection = connection
    this.#of = of
    this.#file = fileOf(of)
    if (this.#file === undefined || !existsSync(this.#file)) return
    const text = readFileSync(this.#file, "utf8")
    const [line = "", checksum = ""] = text.split("\n")
    // A damaged number counts as the first generation, so it cannot hide a later directory.
    if (checksum === "" || checksum === String(zlib.crc32(line))) this.#number = Number.parseInt(line) || 1
    this.#isPending = text.includes(PENDING)
  }

  get isPending(): boolean {
    return this.#isPending
  }

  /** Whether this process knows the number of markers in the log. */
  get isCompared(): boolean {
    return this.#isCompared
  }

  /**
   * Resolves with the generation of a later directory, or with undefined if there is none. Waits for as long as the
   * log is unavailable. Also records the replica's start, in case an earlier version of Lockstep did not.
   */
  async findLater(): Promise<number | undefined> {
    while (!this.#connection.nats.isClosed())
      try {
        const { markers } = await recordReplicaStart(this.#connection, this.#of)
        if (markers > this.#number) return markers
        this.#isCompared = true
        break
      } catch (cause) {
        if (!(cause instanceof LogUnavailable) || cause.isRefused) break
      }
    return undefined
  }

  /** Adds this directory's start marker, which makes all other directories outdated. */
  claim(): Promise<void> {
    return (this.#claiming ??= recordReplicaStart(this.#connection, this.#of, { isNewDisk: true })
      .then(({ markers }) => this.set(markers, { isPending: false }))
      .finally(() => (this.#claiming = undefined)))
  }

  set(number: number, { isPending }: { readonly isPending: boolean }): void {
    this.#isCompared = true
    if (this.#file === undefined || (number === this.#number && isPending === this.#isPending)) return
    createPrivateFolder(dirname(this.#file))
    const line = `${number}${isPending ? PENDING : ""}`
    replaceFileAtomically(this.#file, `${line}\n${zlib.crc32(line)}\n`)
    this.#number = number
    this.#isPending = isPending
  }
}

/** Whether the directory has taken the place of another one, and has acknowledged no write since. */
export function isGenerationPending(of: Location): boolean {
  const file = fileOf(of)
  return file !== undefined && existsSync(file) && readFileSync(file, "utf8").includes(PENDING)
}

function fileOf(of: Location): string | undefined {
  return of.dataDir && join(of.dataDir, `${fileStemOf(of)}.generation.${of.logId}`)
}
