import { existsSync, renameSync, rmSync, statfsSync, writeFileSync } from "node:fs"
import { appendFile } from "node:fs/promises"
import { join } from "node:path"
import type { ErasedActor } from "@lockstep/actor"
import type { Partition, ReplicaId } from "@lockstep/core"
import { ancestryOf, type Connection, type GroupDescriptor, readStreamInfo, streamName } from "@lockstep/nats"
import { type ReplicaStatus, STATE_MACHINE_ENTRIES } from "@lockstep/replication"
import { readLogRange } from "../backup/log-range.ts"
import { ANNOUNCE_EVERY_MS } from "./saved-erasures.ts"
import { appendErased, erasedFileNameOf, erasedFilesIn } from "./erased-file.ts"
import { fileStemOf } from "../storage/file-names.ts"
import { fsyncDirectory, fsyncPath } from "../storage/synced.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { createPrivateFile } from "../storage/private-files.ts"

interface SaverSetup {
  readonly connection: Connection
  readonly group: GroupDescriptor
  readonly partition: Partition
  readonly replica: ReplicaId
}

const RETRY_MS = 10_000

/** A process makes one copy at a time, so that the children of a split copy their parent's log once. */
let copying: Promise<unknown> = Promise.resolve()

/**
 * Keeps what `lockstep rescue` needs out of the reach of truncation. That is each actor which this replica erases under
 * earlier rules, and the log if the replica loads a checkpoint in which an actor is erased already.
 */
export class ErasureSaver {
  readonly #setup: SaverSetup
  readonly #place: ReplicaLocation
  readonly #dataDir: string
  readonly #logId: string
  readonly #onError: (error: string) => void
  /** This file exists once the copies reach rules that erase nothing. */
  readonly #marker: string
  /** The loaded checkpoint whose entries have no copy yet. */
  #unsaved: { readonly seq: number } | undefined
  #nextAttemptMs = 0
  #announced = { durable: 0, untilMs: 0 }
  #isClosed = false

  constructor(setup: SaverSetup, dataDir: string, onError: (error: string) => void) {
    const { group, partition, replica } = (this.#setup = setup)
    this.#place = { group: group.group, partition, replica }
    this.#dataDir = dataDir
    this.#logId = group.logIds[partition] ?? ""
    this.#onError = onError
    this.#marker = join(dataDir, `${fileStemOf(this.#place)}.copied.${this.#logId}`)
  }

  /** Whether a rescue of this partition's actors can do without the entries that the replica has applied. */
  hasSaved({ hasLoadedErased }: ReplicaStatus): boolean {
    return hasLoadedErased !== undefined && this.#unsaved === undefined
  }

  save(actors: ReadonlyArray<ErasedActor>, seq: number): void {
    const file = join(this.#dataDir, erasedFileNameOf(this.#place, this.#logId))
    for (const actor of actors) appendErased(file, { ...actor, seq })
    for (const path of [file, this.#dataDir]) fsyncPath(path)
  }

  /** Takes the first status of each protocol. */
  loaded({ hasLoadedErased, applied }: ReplicaStatus): void {
    if (hasLoadedErased === true && !existsSync(this.#marker)) this.#unsaved = { seq: applied }
  }

  /** Returns an entry to append, if any. */
  tick(status: ReplicaStatus): Uint8Array | undefined {
    if ((this.#setup.group.semantics ?? 0) >= 5) return undefined
    const [unsaved, nowMs, { stable, durable, caughtUp, semantics = 0 }] = [
      this.#unsaved,
      performance.now(),
      status,
    ]
    // A replay finds the checkpoint by its attestations, so the copy waits for them.
    if (unsaved !== undefined && nowMs >= this.#nextAttemptMs && stable >= unsaved.seq) {
      this.#nextAttemptMs = Infinity
      copying = copying.then(() => this.#copyAll(unsaved, status))
    }
    if (!this.hasSaved(status) || !caughtUp || semantics < 5) return undefined
    // Truncation removes the entry, and an append may fail.
    if (durable === this.#announced.durable && nowMs < this.#announced.untilMs) return undefined
    this.#announced = { durable, untilMs: nowMs + ANNOUNCE_EVERY_MS }
    return STATE_MACHINE_ENTRIES.encode("ErasuresSaved", this.#place)
  }

  close(): void {
    this.#isClosed = true
  }

  async #copyAll(unsaved: object, { semantics = 0 }: ReplicaStatus): Promise<void> {
    try {
      for (const partition of ancestryOf(this.#setup.group, this.#place.partition))
        await this.#copy(partition)
      this.#nextAttemptMs = 0
      if (this.#unsaved !== unsaved || this.#isClosed) return
      if (semantics >= 5) writeFileSync(this.#marker, "")
      this.#unsaved = undefined
    } catch (cause) {
      this.#nextAttemptMs = performance.now() + RETRY_MS
      if (!this.#isClosed)
        this.#onError(
          `an actor is erased, and truncation waits for a copy of the log (docs/reference/erased-actors.md): ${String(cause)}`,
        )
    }
  }

  async #copy(partition: Partition): Promise<void> {
    const [{ connection, group }, dataDir] = [this.#setup, this.#dataDir]
    const logId = group.logIds[partition] ?? ""
    const { state } = (await readStreamInfo(connection, streamName(group.group, partition))) ?? {}
    if (state === undefined) throw new Error("the log is gone")
    const copies = erasedFilesIn(dataDir, group.group).filter((one) => one.logId === logId)
    const after = Math.max(state.first_seq - 1, ...copies.map(({ range }) => range?.last ?? 0))
    const end = state.last_seq
    if (after >= end) return
    const { bavail, bsize } = statfsSync(dataDir)
    if (bavail * bsize < 2 * state.bytes) throw new Error(`${dataDir} needs ${2 * state.bytes} free bytes`)
    const unfinished = `${this.#marker}.new`
    try {
      createPrivateFile(unfinished)
      appendErased(unfinished, group)
      await readLogRange(connection, { group: group.group, partition, after, end }, (entries) => {
        if (this.#isClosed) throw new Error("the replica has stopped")
        appendErased(unfinished, entries)
      })
      await appendFile(unfinished, "", { flush: true })
      renameSync(
        unfinished,
        join(dataDir, erasedFileNameOf(this.#place, logId, { first: after + 1, last: end })),
      )
      await fsyncDirectory(dataDir)
    } finally {
      rmSync(unfinished, { force: true })
    }
  }
}
