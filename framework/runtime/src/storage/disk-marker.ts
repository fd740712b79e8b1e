import { existsSync, mkdirSync, readdirSync, renameSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { type Connection, recordStart } from "@lockstep/nats"
import type { ReplicaOptions } from "@lockstep/replication"
import { hasJournal } from "./journal.ts"
import { syncNow } from "./synced.ts"
import type { Place } from "../telemetry/place.ts"

/** `empty`: nothing is missing, and no journal was written yet. */
type State = "empty" | "intact" | `lost-${string}`

interface Disk extends Place {
  readonly logId: string
  readonly dataDir: string | undefined
  /** It needs the state of its peers even at its first start. */
  readonly mustCopy: boolean
  /** Names the losses that this process finds. It is random, so no earlier override covers them. */
  readonly lossId: string
  readonly acceptedLosses: ReadonlyArray<string>
}

/**
 * Records whether a replica that reads no log still holds all that it has acknowledged (decision 19).
 * The state is the name of an empty file: a rename is atomic, and needs no room for data.
 */
export class DiskMarker {
  readonly #disk: Disk
  readonly #prefix: string
  /** Any other text than `empty` and `intact` means lost. Undefined while there is no marker. */
  #state: string | undefined
  #isFirstStart = false
  #hasJournal = false

  private constructor(disk: Disk) {
    const { group, partition, replica, logId, dataDir } = disk
    this.#disk = disk
    this.#prefix = `${group}-${partition}-${replica}.disk.${logId}.`
    const files = dataDir !== undefined && existsSync(dataDir) ? readdirSync(dataDir) : []
    // Of several, as after a copy over an existing folder, `lost` sorts last.
    const marker = files.toSorted().findLast((file) => file.startsWith(this.#prefix))
    this.#state = marker?.slice(this.#prefix.length)
  }

  /** Needs the log only if there is neither a marker nor a journal. Rejects with LogUnavailable. */
  static async open(connection: Connection, disk: Disk): Promise<DiskMarker> {
    const marker = new DiskMarker(disk)
    if (marker.#state === undefined && disk.dataDir !== undefined && hasJournal(disk.dataDir, disk))
      marker.#set("intact") // an earlier release wrote this folder
    if (marker.#state === undefined) {
      marker.#isFirstStart = (await recordStart(connection, disk, disk.replica)) && !disk.mustCopy
      marker.#set(marker.#isFirstStart ? "empty" : `lost-${disk.lossId}`)
    } else {
      // An earlier release recorded no start. If the log is away, the next start tries again.
      recordStart(connection, disk, disk.replica).catch(() => undefined)
      if (marker.isLost) marker.lose() // gives an id to an operator's plain `lost`
    }
    return marker
  }

  get isLost(): boolean {
    return this.#state !== "empty" && this.#state !== "intact"
  }

  get acceptsDataLoss(): boolean {
    return this.#disk.acceptedLosses.some((id) => this.#state === `lost-${id}`)
  }

  /** For operators, while it is lost. */
  get advice(): string {
    const cost = "That gives up acknowledged writes that only this disk and the absent peers held"
    if (this.acceptsDataLoss) return `Data loss is accepted: it does not wait for absent peers. ${cost}`
    const id = this.#state?.slice("lost-".length)
    const override =
      this.#disk.dataDir === undefined
        ? "a dataDir, and then with the acceptDataLoss id that it names"
        : `acceptDataLoss: ["${id}"] (LOCKSTEP_ACCEPT_DATA_LOSS=${id})`
    return `Start the peers that it recovers from. If they are gone for good, restart it with ${override}. ${cost}`
  }

  /** Compares the marker with the files that a protocol begins with, and returns that protocol's options. */
  begin(found: {
    readonly journalFirst: number | undefined
    readonly hasCheckpoint: boolean
  }): Pick<ReplicaOptions, "disk" | "acceptsDataLoss"> {
    const { journalFirst, hasCheckpoint } = found
    this.#hasJournal = journalFirst !== undefined
    if (journalFirst === undefined ? this.#state === "intact" : journalFirst > 1 && !hasCheckpoint)
      this.lose()
    if (this.isLost) return { disk: "lost", acceptsDataLoss: this.acceptsDataLoss }
    return { disk: this.#isFirstStart ? "first-start" : "intact" }
  }

  /** Call it before a write is acknowledged: from then on, a missing journal is a loss. */
  journaled(): void {
    this.#hasJournal = true
    if (this.#state === "empty") this.#set("intact")
  }

  /** Call it before damaged data is discarded. */
  lose(): void {
    if (this.#state?.startsWith("lost-") !== true) this.#set(`lost-${this.#disk.lossId}`)
  }

  recovered(): void {
    this.#set(this.#hasJournal ? "intact" : "empty")
  }

  #set(state: State): void {
    const { dataDir } = this.#disk
    if (dataDir !== undefined) {
      const path = join(dataDir, this.#prefix)
      mkdirSync(dataDir, { recursive: true })
      if (this.#state === undefined) writeFileSync(path + state, "")
      else renameSync(path + this.#state, path + state)
      syncNow(dataDir)
    }
    this.#state = state
  }
}
