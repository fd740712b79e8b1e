import { basename, join } from "node:path"
import type { ReplicaInput, ReplicaOutput } from "@lockstep/replication"
import type { ReplicaJournal } from "../storage/journal.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import type { ReplicaCheckpoints } from "./checkpoints.ts"
import { isErasedFile } from "../earlier/erased-file.ts"
import { isPutAside, partitionFilesIn } from "../storage/file-names.ts"

/** The storage of one partition of a replica. */
interface PartitionStorage {
  readonly checkpoints: ReplicaCheckpoints | undefined
  readonly journal: ReplicaJournal | undefined
  readonly inspection: { eraseEvidence(): Promise<void> }
}

interface Compaction {
  /** The id of the operator's request. */
  readonly request: string
  /** The id of the protocol's `Compact` input. */
  readonly id: number
  isErasing: boolean
  caveats: ReadonlyArray<string> | undefined
}

/**
 * Compacts one partition of a replica at an operator's request. The protocol takes a checkpoint without the data
 * of deleted actors, and this class then erases everything older from the disk.
 */
export class ReplicaCompaction {
  readonly #place: ReplicaLocation & { readonly dataDir: string | undefined }
  readonly #storage: PartitionStorage
  readonly #step: (input: ReplicaInput) => void
  #current: Compaction | undefined
  #count = 0
  /** Erasures run one after another. */
  #erasing: Promise<unknown> = Promise.resolve()

  constructor(
    place: ReplicaLocation & { readonly dataDir: string | undefined },
    storage: PartitionStorage,
    step: (input: ReplicaInput) => void,
  ) {
    this.#place = place
    this.#storage = storage
    this.#step = step
  }

  /**
   * Starts or continues the compaction for an operator's request. `seq` is the position of the request in the log
   * of a state machine. Returns undefined until the compaction has ended. Then returns the reasons why deleted
   * data may remain, each as the predicate of a sentence.
   */
  poll(request: string, seq: number | undefined): ReadonlyArray<string> | undefined {
    const isNew = this.#current?.request !== request
    // Without a data directory, no erasure follows. Otherwise that erasure reports a failure.
    if (isNew) this.#storage.inspection.eraseEvidence().catch(() => undefined)
    if (isNew) this.#current = { request, id: seq ?? ++this.#count, isErasing: false, caveats: undefined }
    const current = this.#current as Compaction // set above
    if (isNew || (seq !== undefined && !current.isErasing)) this.#step({ _tag: "Compact", id: current.id })
    return this.#place.dataDir === undefined ? [] : current.caveats
  }

  /** Handles the protocol's answer. */
  erase({ id, position, caveat }: ReplicaOutput & { readonly _tag: "Compacted" }): void {
    const [current, { dataDir }] = [this.#current, this.#place]
    if (current?.id !== id || current.isErasing || dataDir === undefined) return
    current.isErasing = true
    const run = async (): Promise<ReadonlyArray<string>> => {
      // Without the older checkpoints, no start can need the erased records.
      await this.#storage.checkpoints?.eraseBefore(position)
      await this.#storage.journal?.eraseBefore(position + 1)
      await this.#storage.inspection.eraseEvidence()
      return this.#filesPutAside(dataDir).map((file) =>
        isErasedFile(basename(file))
          ? `keeps the file ${file}, which may have the only copy of an erased actor. Delete it only after lockstep rescue and the import`
          : `keeps the file ${file}, which only an operator deletes`,
      )
    }
    this.#erasing = this.#erasing
      .then(run)
      .catch((cause: unknown) => [
        `could not erase its files: ${cause instanceof Error ? cause.message : String(cause)}`,
      ])
      .then((caveats) => (current.caveats = caveat === undefined ? caveats : [caveat, ...caveats]))
  }

  #filesPutAside(dataDir: string): ReadonlyArray<string> {
    return partitionFilesIn(dataDir, this.#place)
      .filter(isPutAside)
      .map((name) => join(dataDir, name))
  }
}
