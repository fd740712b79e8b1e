import { EMPTY_BUCKET, STATE_TREE_BUCKET_COUNT, type Digest } from "@lockstep/core"
import {
  type Checkpoint,
  type CheckpointChanges,
  type CheckpointTransferSource,
  bucketOfRow,
  type ReplicationMode,
  type CheckpointReader,
  InMemoryStaging,
  type StagedBucket,
  type StagedCheckpoint,
} from "@lockstep/replication"

interface Kept {
  readonly seq: number
  readonly header: Uint8Array
  readonly rows: ReadonlyMap<string, Uint8Array>
  readonly buckets: ReadonlyMap<number, Digest>
}

/** The checkpoints on one replica's disk. The replica starts from the newest; peers can fetch any. */
export class Checkpoints implements CheckpointReader, CheckpointTransferSource {
  readonly #stage = new InMemoryStaging()
  #kept: ReadonlyArray<Kept> = []
  /** If true, the disk drops new checkpoints. */
  isFull = false

  copy(): Checkpoints {
    const copy = new Checkpoints()
    copy.#kept = this.#kept
    return copy
  }

  get newest(): (Checkpoint & { readonly seq: number }) | undefined {
    return this.#kept.at(-1)
  }

  keep({ seq, header, rows, buckets }: CheckpointChanges): void {
    const before = this.#kept.at(-1)
    const all = new Map(before?.rows)
    for (const [id, bytes] of rows) {
      if (bytes === undefined) all.delete(id)
      else all.set(id, bytes)
    }
    const kept = { seq, header, rows: all, buckets: new Map([...(before?.buckets ?? []), ...buckets]) }
    this.#kept = [...this.#kept.filter((other) => other.seq < seq), kept]
  }

  stage(bucket: StagedBucket): void {
    this.#stage.add(bucket)
  }

  /**
   * Returns the staged checkpoint for the replica to start from. With `copies` storage, it also replaces all
   * stored checkpoints.
   */
  install(checkpoint: StagedCheckpoint, storage: ReplicationMode["storage"]): Checkpoint {
    const { seq, header, buckets } = checkpoint
    const rows = this.#stage.take(checkpoint)
    if (storage === "copies") this.#kept = [{ seq, header, rows, buckets }]
    return { header, rows }
  }

  read(id: string): Uint8Array | undefined {
    return this.rows().get(id)
  }

  rows(): ReadonlyMap<string, Uint8Array> {
    return this.#kept.at(-1)?.rows ?? new Map()
  }

  manifest(
    seq: number,
  ): { readonly header: Uint8Array; readonly buckets: ReadonlyArray<Digest> } | undefined {
    const kept = this.#kept.find((other) => other.seq === seq)
    if (kept === undefined) return undefined
    const buckets = Array.from(
      { length: STATE_TREE_BUCKET_COUNT },
      (_, index) => kept.buckets.get(index) ?? EMPTY_BUCKET,
    )
    return { header: kept.header, buckets }
  }

  bucket(seq: number, index: number): ReadonlyMap<string, Uint8Array> {
    const kept = this.#kept.find((other) => other.seq === seq)
    return new Map([...(kept?.rows ?? [])].filter(([id]) => bucketOfRow(id) === index))
  }
}
