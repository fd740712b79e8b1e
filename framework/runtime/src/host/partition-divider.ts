import type { Partitioning } from "@lockstep/core"
import {
  type CheckpointChanges,
  Divider,
  type DividerOutput,
  type Share,
  type SplitView,
} from "@lockstep/replication"
import { ShareFiles } from "../storage/share-files.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { scheduleNextSlice, TimeSlicer } from "../timing/time-slicer.ts"
import type { ReplicaCheckpoints } from "./checkpoints.ts"

/** The replica's other partitions, as a partition that divides sees them. */
export interface Nursery {
  /** The partitions that an operator wants to be prepared. */
  readonly requested: Partitioning | undefined
  /** Whether one of the children that this view names has no checkpoint on the replica. */
  lacksCheckpoint(parent: number, view: SplitView): boolean
  /** Installs and starts the children of a split into this many partitions. */
  adopt(shares: ReadonlyArray<Share>, files: ShareFiles, partitions: number): Promise<void>
}

interface DividerSetup {
  readonly place: ReplicaLocation
  readonly dataDir: string
  readonly checkpoints: ReplicaCheckpoints
  readonly nursery: Nursery
  view(): SplitView | undefined
  requestCheckpoint(): void
  readonly onError: (error: string) => void
}

const ROWS_PER_STEP = 128
const RETRY_MS = 5000
/** All partitions share these. Callers wait only once the partition has divided. */
const SLICERS = {
  preparing: new TimeSlicer({ shareMax: 1 / 2, sliceMsMax: 10 }),
  divided: new TimeSlicer({ shareMax: 0.9, sliceMsMax: 50 }),
}

/** Runs one partition's {@link Divider} in time slices, and writes the rows of the children. */
export class PartitionDivider {
  readonly #setup: DividerSetup
  readonly #files: ShareFiles
  #divider: Divider | undefined
  /** Set while a slice is scheduled, or the children are being installed. */
  #isBusy = false
  #pausedUntilMs = 0
  #isClosed = false

  constructor(setup: DividerSetup) {
    this.#setup = setup
    this.#files = new ShareFiles(setup.dataDir, setup.place)
    this.restart()
  }

  get preparedFor(): number | undefined {
    return this.#divider?.preparedFor
  }

  /** Call it for each new instance of the protocol, before its first step. */
  restart(): void {
    const { place, checkpoints } = this.#setup
    const { source, headers } = checkpoints
    this.#files.discard()
    const storedSeq = headers?.at(-1)?.seq ?? 0
    this.#divider =
      source && new Divider({ parent: place.partition, source, storedSeq, rowsPerStep: ROWS_PER_STEP })
  }

  taken(changes: CheckpointChanges): void {
    this.#divider?.taken(changes)
    this.wake()
  }

  stored(seq: number): void {
    this.#divider?.stored(seq)
  }

  /** Looks for work. Call it regularly. */
  wake(): void {
    if (this.#isBusy || performance.now() < this.#pausedUntilMs) return
    this.#isBusy = true
    scheduleNextSlice(() => void this.#runSlice())
  }

  close(): void {
    this.#isClosed = true
    this.#files.discard()
  }

  async #runSlice(): Promise<void> {
    const { place, nursery, onError } = this.#setup
    const [view, divider] = [this.#isClosed ? undefined : this.#setup.view(), this.#divider]
    const isAwaited = view !== undefined && nursery.lacksCheckpoint(place.partition, view)
    const wanted = { requested: nursery.requested, lacksCheckpoint: isAwaited }
    let last: DividerOutput | undefined
    try {
      if (!this.#isClosed)
        SLICERS[isAwaited ? "divided" : "preparing"].runSlice(() => {
          last = undefined
          for (const output of divider?.step(view, wanted, performance.now()) ?? [])
            this.#carryOut((last = output))
          return last?._tag !== "Continue"
        })
      if (last?._tag === "Complete") {
        await nursery.adopt(last.shares, this.#files, view?.partitions ?? 0)
        this.#files.discard()
      }
    } catch (cause) {
      this.#pausedUntilMs = performance.now() + RETRY_MS
      if (!this.#isClosed) onError(`cannot derive the new partitions: ${String(cause)}`)
      divider?.step(undefined, wanted, performance.now())
      this.#files.discard()
    }
    this.#isBusy = false
    if (last?._tag === "Checkpoint") this.#setup.requestCheckpoint()
    // No input announces that the split has become final.
    if (last?._tag === "Continue" || isAwaited) this.wake()
  }

  #carryOut(output: DividerOutput): void {
    if (output._tag === "Write") this.#files.write(output.child, output.rows)
    else if (output._tag === "Discard") this.#files.discard()
  }
}
