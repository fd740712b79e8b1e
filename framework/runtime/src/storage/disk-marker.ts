import { existsSync, readdirSync, renameSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { type Connection, recordReplicaStart } from "@lockstep/nats"
import type { ReplicaInput, ReplicaOptions } from "@lockstep/replication"
import { DiskGeneration } from "./disk-generation.ts"
import { hasJournal } from "./journal.ts"
import { fsyncPath } from "./synced.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { fileStemOf } from "./file-names.ts"
import { createPrivateFolder } from "./private-files.ts"

/**
 * State of a replica's disk. `empty`: no data is missing, and no journal has been written yet. `intact`: a
 * journal has been written, and no data is missing. `lost-<id>`: data was lost, and the id identifies that
 * loss.
 */
type State = "empty" | "intact" | `lost-${string}`

/** Follows the id if the replica has run before, and has found none of its files. */
const ABSENT = "-absent"
/** Follows the id if the replica has served from another data directory since it used this one. */
const OUTDATED = "-outdated"
/** A replica starts without the log after this time, and compares its disk's generation when the log answers. */
const LOG_WAIT_MS = 1000

type DiskCondition = Pick<ReplicaOptions, "disk" | "acceptsDataLoss" | "diskLoss">
type DiskVerdict = ReplicaInput & { readonly _tag: "DiskCompared" }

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
  readonly #generation: DiskGeneration
  /** The search for a later directory, if the replica has started before its end. */
  #search: Promise<number | undefined> | undefined
  /** True until the result of that search is recorded. */
  #isUncompared = false

  private constructor(connection: Connection, disk: Disk) {
    const { dataDir } = disk
    this.#disk = disk
    this.#generation = new DiskGeneration(connection, disk)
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
    const marker = new DiskLossMarker(connection, disk)
    if (marker.#state === undefined && disk.dataDir !== undefined && hasJournal(disk.dataDir, disk))
      marker.#set("intact") // written by a version of Lockstep without markers
    if (marker.#state === undefined) {
      const { start, markers } = await recordReplicaStart(connection, disk)
      const isAbsent = start === "later" && disk.dataDir !== undefined
      marker.#isFirstStart = start === "first" && !disk.mustCopy
      marker.#generation.set(markers || 1, { isPending: isAbsent })
      marker.#set(marker.#isFirstStart ? "empty" : `lost-${disk.lossId}${isAbsent ? ABSENT : ""}`)
    } else {
      if (marker.isLost) marker.markLost() // adds an id to a hand-written `lost` marker
      await marker.#compareGeneration()
    }
    return marker
  }

  async #compareGeneration(): Promise<void> {
    const search = this.#generation.findLater()
    const later = await Promise.race([search, sleep(LOG_WAIT_MS, "silent" as const, { ref: false })])
    if (later !== "silent") return this.#record(later)
    this.#isUncompared = true
    this.#search = search
  }

  /** Records the generation of a later directory, if there is one. */
  #record(later: number | undefined): void {
    this.#isUncompared = false
    if (later === undefined) return
    if (!this.#is(ABSENT)) this.#set(`lost-${this.#lossId ?? this.#disk.lossId}${OUTDATED}`)
    this.#generation.set(later, { isPending: true })
  }

  /**
   * Completes the comparison of a replica that has started without the log. Once the log answers, this records the
   * verdict and passes it to `onVerdict` in the same turn, unless `isRunning` returns false. Rejects on a disk error.
   */
  async awaitVerdict(isRunning: () => boolean, onVerdict: (input: DiskVerdict) => void): Promise<void> {
    if (!this.#isUncompared) return
    const later = await this.#search
    if (!isRunning()) return
    this.#record(later)
    const isOutdated = later !== undefined && this.#is(OUTDATED) && !this.acceptsDataLoss
    onVerdict({ _tag: "DiskCompared", isOutdated })
  }

  /**
   * Resolves once the log records this disk as the replica's latest. The journal waits for that before each write.
   * Writes during a recovery do not wait, because they are copies of what a peer holds.
   */
  async claim(): Promise<void> {
    if (this.isLost || !this.#generation.isPending) return
    if (this.#isUncompared) await Promise.race([this.#search, sleep(LOG_WAIT_MS, undefined, { ref: false })])
    if (this.#isUncompared) throw new Error("the log must record this disk first, and is unavailable")
    if (!this.isLost) await this.#generation.claim()
  }

  get isLost(): boolean {
    return this.#state !== "empty" && this.#state !== "intact"
  }

  /** Whether the marker reflects what the log says about later disks. */
  get isCompared(): boolean {
    return this.#generation.isCompared
  }

  get acceptsDataLoss(): boolean {
    return this.#disk.acceptedLosses.some((id) => id === this.#lossId)
  }

  get #lossId(): string | undefined {
    return this.isLost
      ? this.#state?.slice("lost-".length).replace(ABSENT, "").replace(OUTDATED, "")
      : undefined
  }

  #is(ending: string): boolean {
    return this.#state?.endsWith(ending) === true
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
    if (this.#is(OUTDATED))
      return `${OUTDATED_DISK}. It recovers them once all other replicas are ready. If those wait for the same reason, start them on the data directories that they used last, and change back one replica at a time. If those directories are gone, restart each waiting replica with its own id, this one with ${override}. ${cost}`
    const check = this.#is(ABSENT) ? "Check that the volume of each replica is mounted. " : ""
    return `${check}Start the other replicas, so that this replica can copy their data. If the other replicas or their disks are permanently gone, restart this replica with ${override}. ${cost}`
  }

  /**
   * Compares the marker with the journal and checkpoint found on disk, and marks the disk as lost if data is
   * missing. Returns the disk's condition as options for starting the replication protocol.
   */
  begin(found: {
    readonly journalFirst: number | undefined
    readonly hasCheckpoint: boolean
  }): DiskCondition & { readonly isDiskUncompared: boolean } {
    const { journalFirst, hasCheckpoint } = found
    this.#hasJournal = journalFirst !== undefined
    if (journalFirst === undefined ? this.#state === "intact" : journalFirst > 1 && !hasCheckpoint)
      this.markLost()
    return { ...this.#condition, isDiskUncompared: this.#isUncompared }
  }

  get #condition(): DiskCondition {
    const { acceptsDataLoss } = this
    if (!this.isLost) return { disk: this.#isFirstStart ? "first-start" : "intact" }
    if (acceptsDataLoss) return { disk: "lost", acceptsDataLoss }
    if (this.#is(OUTDATED)) return { disk: "lost", acceptsDataLoss, diskLoss: "outdated" }
    return { disk: "lost", acceptsDataLoss, ...(this.#is(ABSENT) && { diskLoss: "absent" }) }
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
    const wasOutdated = this.#is(OUTDATED)
    this.#set(this.#hasJournal ? "intact" : "empty")
    // The other directory must not take more writes unnoticed. After a failure, the next write repeats the claim.
    if (wasOutdated) this.claim().catch(() => undefined)
  }

  #set(state: State): void {
    const { dataDir } = this.#disk
    if (dataDir !== undefined) {
      const path = join(dataDir, this.#prefix)
      createPrivateFolder(dataDir)
      if (this.#state === undefined) writeFileSync(path + state, "")
      else renameSync(path + this.#state, path + state)
      fsyncPath(dataDir)
    }
    this.#state = state
  }
}

const OUTDATED_DISK =
  "Since it last used this data directory, the replica may have acknowledged writes from another one, as when its volume was not mounted"

/** Whether the replica has started on this log with this data directory before. */
export function hasDiskMarker(dataDir: string, of: ReplicaLocation & { readonly logId: string }): boolean {
  return existsSync(dataDir) && readdirSync(dataDir).some((file) => file.startsWith(prefixOf(of)))
}

function prefixOf(of: ReplicaLocation & { readonly logId: string }): string {
  return `${fileStemOf(of)}.disk.${of.logId}.`
}
