import { renameSync, rmSync } from "node:fs"
import { join } from "node:path"
import { type Partition, digest } from "@lockstep/core"
import { type CheckpointChanges, firstPositionOf } from "@lockstep/replication"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { removeDatabase } from "./database.ts"
import { fileStemOf } from "./file-names.ts"
import { CheckpointStore } from "./store.ts"
import { fsyncPath } from "./synced.ts"

/** The unfinished checkpoints of one partition's children, in a folder of their own. No restart reads them. */
export class ShareFiles {
  readonly #dataDir: string
  readonly #folder: string
  readonly #parent: ReplicaLocation
  readonly #stores = new Map<Partition, CheckpointStore>()

  constructor(dataDir: string, parent: ReplicaLocation) {
    this.#dataDir = dataDir
    this.#folder = join(dataDir, `children-of-${fileStemOf(parent)}`)
    this.#parent = parent
  }

  write(child: Partition, rows: CheckpointChanges["rows"]): void {
    const store = this.#stores.get(child) ?? this.#open(child, "")
    this.#stores.set(child, store)
    store.writeRows(firstPositionOf(child), rows)
  }

  /** Completes a child's checkpoint, and puts it in the place of the child's store, which must be closed. */
  install(child: Partition, logId: string, checkpoint: Pick<CheckpointChanges, "header" | "buckets">): void {
    const unfinished = this.#stores.get(child)
    if (unfinished === undefined) throw new Error(`the rows of partition ${child} have been discarded`)
    unfinished.close()
    this.#stores.delete(child)
    const store = this.#open(child, logId)
    try {
      store.write({
        ...checkpoint,
        seq: firstPositionOf(child),
        state: digest(checkpoint.header),
        rows: new Map(),
      })
    } finally {
      store.close()
    }
    const name = `${fileStemOf({ ...this.#parent, partition: child })}.sqlite`
    removeDatabase(join(this.#dataDir, name))
    renameSync(join(this.#folder, name), join(this.#dataDir, name))
    fsyncPath(this.#dataDir)
  }

  /** Also deletes the files that an earlier process has left. */
  discard(): void {
    for (const store of this.#stores.values()) store.close()
    this.#stores.clear()
    rmSync(this.#folder, { recursive: true, force: true })
  }

  #open(partition: Partition, logId: string): CheckpointStore {
    return new CheckpointStore(this.#folder, { ...this.#parent, partition, logId })
  }
}
