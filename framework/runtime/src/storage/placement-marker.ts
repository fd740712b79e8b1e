import { existsSync, readFileSync, renameSync, rmSync } from "node:fs"
import { join } from "node:path"
import { REPLACING_LOG_PREFIX } from "@lockstep/nats"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { LogExecutionHistory } from "./executed-logs.ts"
import { fileStemOf, isPutAside, partitionFilesIn } from "./file-names.ts"
import { fsyncPath, replaceFileAtomically } from "./synced.ts"
import { createPrivateFolder } from "./private-files.ts"

/** A file that holds the epoch of the latest roster that has listed the replica, for one partition of a placed group. */
export class PlacementMarker {
  readonly #directory: string | undefined
  readonly #of: ReplicaLocation & { readonly logId: string }
  readonly #name: string
  #epoch = 0

  constructor(directory: string | undefined, of: ReplicaLocation & { readonly logId: string }) {
    this.#directory = directory
    this.#of = of
    this.#name = `${fileStemOf(of)}.listed.${of.logId}`
    const file = directory === undefined ? undefined : join(directory, this.#name)
    if (file !== undefined && existsSync(file)) this.#epoch = Number(readFileSync(file, "utf8")) || 0
  }

  /** 0 if no roster has listed the replica since it last deleted the partition. */
  get epoch(): number {
    return this.#epoch
  }

  /** Raises the epoch. It is durable on return. */
  record(epoch: number): void {
    if (epoch <= this.#epoch) return
    if (this.#directory !== undefined) {
      createPrivateFolder(this.#directory)
      replaceFileAtomically(join(this.#directory, this.#name), `${epoch}\n`)
    }
    this.#epoch = epoch
  }

  /**
   * Deletes the partition's files. Those of an earlier log may be its only copy: they are put aside if an operator has
   * restored the group, and otherwise stay as they are.
   */
  deletePartition(): void {
    const directory = this.#directory
    this.#epoch = 0
    const names = partitionFilesIn(directory, this.#of).filter((name) => !isPutAside(name))
    if (directory === undefined || names.length === 0) return
    const lost = new LogExecutionHistory(directory, this.#of).findLostLog([])
    if (lost !== undefined && !this.#of.logId.startsWith(REPLACING_LOG_PREFIX)) return
    for (const name of names) {
      const aside =
        lost === undefined ? name : name.replace(/\.(sqlite|journal)(?=(-wal)?$)/, `$&.of-${lost.logId}`)
      if (aside === name) rmSync(join(directory, name), { force: true })
      else renameSync(join(directory, name), join(directory, aside))
    }
    fsyncPath(directory)
  }
}
