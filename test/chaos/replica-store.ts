import { spawnSync } from "node:child_process"
import { cp, copyFile, mkdir, readdir, rm } from "node:fs/promises"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import type { Random } from "@lockstep/testing"
import { flipBits } from "./damage.ts"

/** How a store in use is copied: at one instant, or file by file while it changes. */
export type CopyKind = "whole" | "torn"

/** Each store keeps its first copy, and this many recent ones. */
const LATER_COPIES_MAX = 3
/** The delay between the files of a torn copy. */
const TEAR_MS = 150

/** A replica's checkpoint directory, and earlier copies of it. */
export class ReplicaStore {
  readonly #directory: string
  readonly #copiesDirectory: string
  readonly #copies: Array<string> = []
  #made = 0

  constructor(directory: string) {
    this.#directory = directory
    this.#copiesDirectory = `${directory}.copies`
  }

  get copies(): number {
    return this.#copies.length
  }

  /** Takes a copy. For a whole copy, the replica must be paused. */
  async keepCopy(kind: CopyKind): Promise<void> {
    const copy = join(this.#copiesDirectory, `${this.#made++}-${kind}`)
    await mkdir(copy, { recursive: true })
    for (const file of await filesOf(this.#directory)) {
      // SQLite's auxiliary files may disappear meanwhile.
      await copyFile(join(this.#directory, file), join(copy, file)).catch(() => undefined)
      if (kind === "torn") await sleep(TEAR_MS)
    }
    this.#copies.push(copy)
    if (this.#copies.length <= 1 + LATER_COPIES_MAX) return
    const [dropped] = this.#copies.splice(1, 1)
    if (dropped !== undefined) await rm(dropped, { recursive: true })
  }

  /** Replaces the store with a copy, or only deletes it if there is none. The replica must be down. */
  async putBack(which: "first" | "last"): Promise<void> {
    await this.delete()
    const copy = which === "first" ? this.#copies[0] : this.#copies.at(-1)
    if (copy !== undefined) await cp(copy, this.#directory, { recursive: true })
  }

  /** Flips bits in files of the store. The replica must be down. */
  async damage(random: Random, flips: number): Promise<void> {
    const files = await filesOf(this.#directory)
    for (let left = flips; left > 0 && files.length > 0; left--)
      await flipBits(join(this.#directory, random.pick(files)), random, 1)
  }

  async delete(): Promise<void> {
    await rm(this.#directory, { recursive: true, force: true })
  }
}

/** The file size limit while the disk is "full": less than the smallest database. */
const FULL_BYTES = 4096

/** Whether a full disk can be simulated, which needs prlimit from util-linux. */
export const canFillDisks = spawnSync("prlimit", ["--version"]).status === 0

/**
 * Simulates a full disk: the kernel rejects the process's writes beyond the first bytes of any file (EFBIG),
 * and SQLite reports a disk error. Needs neither a dedicated disk nor root.
 */
export function fillDisk(pid: number): void {
  limitFiles(pid, `${FULL_BYTES}:unlimited`)
}

export function emptyDisk(pid: number): void {
  limitFiles(pid, "unlimited:unlimited")
}

function limitFiles(pid: number, limits: string): void {
  const { status, stderr } = spawnSync("prlimit", ["--pid", String(pid), `--fsize=${limits}`], {
    encoding: "utf8",
  })
  if (status !== 0) throw new Error(`Could not limit the file size of process ${pid}: ${stderr}`)
}

/**
 * The database and its auxiliary files, the newest last, as a backup tool that is unaware of SQLite might
 * read them.
 */
async function filesOf(directory: string): Promise<ReadonlyArray<string>> {
  const files = await readdir(directory).catch(() => [])
  return files.filter((file) => /\.sqlite(?:-wal|-shm)?$/.test(file)).toSorted()
}
