import { existsSync, mkdirSync, readdirSync, renameSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { type Connection, recordFirstReplicaStart } from "@lockstep/nats"
import type { ReplicaOptions } from "@lockstep/replication"
import { hasJournal } from "./journal.ts"
import { fsyncPath } from "./synced.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"

/**
 * State of a replica's disk. `empty`: no data is missing, and no journal has been written yet. `intact`: a
 * journal has been written, and no data is missing. `lost-<id>`: data was lost, and the id identifies that
 * loss.
 */
type State = "empty" | "intact" | `lost-${string}`

/** Follows the id if the replica has run before, and has found none of its files. */
const ABSENT = "-absent"

interface Disk extends ReplicaLocation {
  readonly logId: string
  readonly dataDir: string | undefined
  /** True if the replica must copy its peers' state even on its first start. */
  readonly mustCopy: boolean
  /**
   * A random id for any data loss that this process detects on the disk. To continue without the lost data,
   * an operator passes this id in the `acceptDataLoss` option. Because the id is random, an option left over
   * from an earlier loss cannot match it.
   */
  readonly lossId: string
  readonly acceptedLosses: ReadonlyArray<string>
}

/**
 * A marker file that records whether a replica's disk still holds every write that the replica has
 * acknowledged. The marker is used in replication modes whose replicas do not read their commands from the
 * shared NATS log (see design decision 19).
 *
 * The file is empty, and its name encodes the state, because a rename is atomic and works on a full disk.
 */
export class DiskLossMarker {
  readonly #disk: Disk
  readonly #prefix: string
  /**
   * The disk state, as encoded in the marker file's name. Any value other than `empty` or `intact` means that
   * data was lost. Undefined while there is no marker file.
   */
  #state: string | undefined
  #isFirstStart = false
  #hasJournal = false

  private constructor(disk: Disk) {
    const { dataDir } = disk
    this.#disk = disk
    this.#prefix = prefixOf(disk)
    const files = dataDir !== undefined && existsSync(dataDir) ? readdirSync(dataDir) : []
    // If there are several markers, as after copying over an existing directory, `lost` sorts last and wins.
    const marker = files.toSorted().findLast((file) => file.startsWith(this.#prefix))
    this.#state = marker?.slice(this.#prefix.length)
  }

  /**
   * Opens the marker file that records disk loss, creating it if necessary. If the disk has neither a marker
   * nor a journal, asks the NATS servers whether this replica has ever started before. Rejects with
   * LogUnavailable if that request fails.
   */
  static async open(connection: Connection, disk: Disk): Promise<DiskLossMarker> {
    const marker = new DiskLossMarker(disk)
    if (marker.#state === undefined && disk.dataDir !== undefined && hasJournal(disk.dataDir, disk))
      marker.#set("intact") // written by a version of Lockstep without markers
    if (marker.#state === undefined) {
      const start = await recordFirstReplicaStart(connection, disk, disk.replica)
      const isAbsent = start === "later" && disk.dataDir !== undefined
      marker.#isFirstStart = start === "first" && !disk.mustCopy
      marker.#set(marker.#isFirstStart ? "empty" : `lost-${disk.lossId}${isAbsent ? ABSENT : ""}`)
    } else {
      // Record the start in case an earlier version of Lockstep did not. If the log is unavailable, the next start
      // retries.
      recordFirstReplicaStart(connection, disk, disk.replica).catch(() => undefined)
      if (marker.isLost) marker.markLost() // adds an id to a hand-written `lost` marker
    }
    return marker
  }

  get isLost(): boolean {
    return this.#state !== "empty" && this.#state !== "intact"
  }

  get acceptsDataLoss(): boolean {
    return this.#disk.acceptedLosses.some((id) => id === this.#lossId)
  }

  get #lossId(): string | undefined {
    return this.isLost ? this.#state?.slice("lost-".length).replace(ABSENT, "") : undefined
  }

  get #isAbsent(): boolean {
    return this.#state?.endsWith(ABSENT) === true
  }

  /** Recovery instructions for operators, shown while the disk is marked as lost. */
  get advice(): string {
    const cost =
      "Warning: acceptDataLoss can permanently lose acknowledged writes. A write survives only if a reachable replica still has a copy"
    if (this.acceptsDataLoss)
      return `acceptDataLoss is set, so this replica restores its data from the reachable replicas only, without waiting for the others. ${cost}`
    const id = this.#lossId
    const override =
      this.#disk.dataDir === undefined
        ? 'the dataDir option set. The replica then logs an id for this data loss. Restart the replica a second time with acceptDataLoss: ["<that id>"]'
        : `acceptDataLoss: ["${id}"] (LOCKSTEP_ACCEPT_DATA_LOSS=${id})`
    const check = this.#isAbsent ? "Check that the volume of each replica is mounted. " : ""
    return `${check}Start the other replicas, so that this replica can copy their data. If the other replicas or their disks are permanently gone, restart this replica with ${override}. ${cost}`
  }

  /**
   * Compares the marker with the journal and checkpoint found on disk, and marks the disk as lost if data is
   * missing. Returns the disk's condition as options for starting the replication protocol.
   */
  begin(found: {
    readonly journalFirst: number | undefined
    readonly hasCheckpoint: boolean
  }): Pick<ReplicaOptions, "disk" | "acceptsDataLoss" | "needsIntactPeer"> {
    const { journalFirst, hasCheckpoint } = found
    this.#hasJournal = journalFirst !== undefined
    if (journalFirst === undefined ? this.#state === "intact" : journalFirst > 1 && !hasCheckpoint)
      this.markLost()
    const { acceptsDataLoss } = this
    if (this.isLost)
      return { disk: "lost", acceptsDataLoss, needsIntactPeer: this.#isAbsent && !acceptsDataLoss }
    return { disk: this.#isFirstStart ? "first-start" : "intact" }
  }

  /**
   * Records that a journal has been written. If the journal is missing at a later start, the replica then
   * treats that as data loss. Call this before acknowledging a write.
   */
  markJournaled(): void {
    this.#hasJournal = true
    if (this.#state === "empty") this.#set("intact")
  }

  /** Records that this replica's disk has lost data. Call this before discarding damaged data. */
  markLost(): void {
    if (this.#state?.startsWith("lost-") !== true) this.#set(`lost-${this.#disk.lossId}`)
  }

  markRecovered(): void {
    this.#set(this.#hasJournal ? "intact" : "empty")
  }

  #set(state: State): void {
    const { dataDir } = this.#disk
    if (dataDir !== undefined) {
      const path = join(dataDir, this.#prefix)
      mkdirSync(dataDir, { recursive: true })
      if (this.#state === undefined) writeFileSync(path + state, "")
      else renameSync(path + this.#state, path + state)
      fsyncPath(dataDir)
    }
    this.#state = state
  }
}

/** Whether the replica has started on this log with this data directory before. */
export function hasDiskMarker(dataDir: string, of: ReplicaLocation & { readonly logId: string }): boolean {
  return existsSync(dataDir) && readdirSync(dataDir).some((file) => file.startsWith(prefixOf(of)))
}

function prefixOf(of: ReplicaLocation & { readonly logId: string }): string {
  return `${fileStemOf(of)}.disk.${of.logId}.`
}
