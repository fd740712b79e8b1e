import { erasureReasonOf, isTombstone, OUTBOX_CLASS, parseActorRowId } from "@lockstep/actor"
import {
  bucketDigest,
  EMPTY_BUCKET,
  type Digest,
  invariant,
  type Partition,
  partitionOf,
  STATE_TREE_BUCKET_COUNT,
  StateTree,
} from "@lockstep/core"
import { heirsOfRow, isInherited } from "../outbox/handover.ts"
import type { CheckpointChanges, CheckpointIndex } from "../protocol/checkpoint.ts"
import { childrenOf, decodeSplitState, type Handover, SPLIT_ROW_ID } from "../split/state.ts"
import { actorRowId, isActorRowId, SECRET_ROW_ID } from "./row.ts"
import type { CheckpointTransferSource } from "./transfer-replies.ts"

/** Names the partition that divides, and the group's number of partitions before and after. */
export interface DivisionPlan {
  readonly parent: Partition
  readonly from: number
  readonly to: number
  readonly tags: boolean
}

/** The first checkpoint of a child, without its header. Its rows are those that `takeWrites` has returned. */
export interface Share {
  readonly partition: Partition
  readonly handover: Handover
  readonly root: Digest
  readonly buckets: ReadonlyMap<number, Digest>
  /** Lets the child start from `loadedRows`, without reading the others. */
  readonly index: CheckpointIndex
  readonly loadedRows: ReadonlyMap<string, Uint8Array>
}

type Rows = Map<string, Uint8Array | undefined>

/**
 * Derives the first checkpoints of a partition's children from the partition's own, in small steps. It scans the
 * checkpoint on disk, and then applies the changes of all checkpoints since it began. It can therefore begin long
 * before the split, and have only the last changes left to do.
 */
export class Division {
  readonly plan: DivisionPlan
  readonly #builders: ReadonlyMap<number, ShareBuilder>
  /** The child that has each outbox row. Only a row's contents name its actor, and a deletion has none. */
  readonly #outboxHeirs = new Map<string, ShareBuilder>()
  readonly #changes: Rows = new Map()
  #splitRow: Uint8Array | undefined
  #nextBucket = 0
  #manifest: { readonly seq: number; readonly buckets: ReadonlyArray<Digest> | undefined } | undefined

  constructor(plan: DivisionPlan) {
    this.plan = plan
    this.#builders = new Map(childrenOf(plan.parent, plan).map((child) => [child, new ShareBuilder()]))
  }

  get hasScanned(): boolean {
    return this.#nextBucket === STATE_TREE_BUCKET_COUNT
  }

  /** The handover, once the children have every row of a checkpoint that follows the split. */
  get handover(): Handover | undefined {
    if (!this.hasScanned || this.#changes.size > 0 || this.#splitRow === undefined) return undefined
    const { phase } = decodeSplitState(this.#splitRow)
    if (phase._tag !== "Divided" || phase.attempt.to !== this.plan.to) return undefined
    invariant(phase.prunedSteps === 0, "no child comes from a checkpoint that has been pruned")
    return phase.handover
  }

  /** Takes the changes of the parent's next checkpoint. */
  follow({ rows }: Pick<CheckpointChanges, "rows">): void {
    for (const [id, bytes] of rows) this.#changes.set(id, bytes)
  }

  /**
   * Scans buckets of the stored checkpoint at `seq`, until it has read `rowsMax` rows. That checkpoint must not be older
   * than the division. Returns false if it is damaged or gone, so that the scan needs a later one.
   */
  scan(source: CheckpointTransferSource, seq: number, rowsMax: number): boolean {
    if (this.#manifest?.seq !== seq) this.#manifest = { seq, buckets: source.manifest(seq)?.buckets }
    const { buckets } = this.#manifest
    if (buckets === undefined) return false
    for (let left = rowsMax; left > 0 && !this.hasScanned; this.#nextBucket++) {
      if (buckets[this.#nextBucket] === EMPTY_BUCKET) continue
      const rows = source.bucket(seq, this.#nextBucket)
      if (bucketDigest(rows) !== buckets[this.#nextBucket]) return false
      for (const [id, bytes] of rows) this.#place(id, bytes)
      left -= rows.size
    }
    return true
  }

  /** Ends the scan of a parent that had stored nothing when the division began. */
  skipScan(): void {
    this.#nextBucket = STATE_TREE_BUCKET_COUNT
  }

  /** Applies up to `rowsMax` changes, or digests some buckets. Returns false if nothing was left to do. */
  catchUp(rowsMax: number): boolean {
    invariant(this.hasScanned, "the scan never replaces a row with an older value")
    if (this.#changes.size === 0) return [...this.#builders.values()].some((one) => one.digestSome(rowsMax))
    let left = rowsMax
    for (const [id, bytes] of this.#changes) {
      if (left-- <= 0) break
      this.#changes.delete(id)
      this.#place(id, bytes)
    }
    return true
  }

  /** Returns the rows that have changed since the last call, by child. A row without bytes is deleted. */
  takeWrites(): ReadonlyArray<readonly [child: Partition, rows: Rows]> {
    return childrenOf(this.plan.parent, this.plan).flatMap((child) => {
      const rows = this.#builders.get(child)?.takeWrites()
      return rows === undefined ? [] : [[child, rows] as const]
    })
  }

  /** Completes the children. Their last rows come from the next `takeWrites`. */
  finish(handover: Handover): ReadonlyArray<Share> {
    return childrenOf(this.plan.parent, this.plan).map((partition) => {
      const builder = this.#builders.get(partition) as ShareBuilder // every child has one
      const { outbox } = handover
      for (const id of builder.loadedRows.keys()) {
        const key = outboxKeyOf(id)
        if (key !== undefined && (outbox === undefined || !isInherited(key, outbox)))
          builder.set(id, undefined)
      }
      for (const [key, bytes] of outbox?.rows ?? []) builder.set(OUTBOX_PREFIX + key, bytes)
      builder.set(SPLIT_ROW_ID, handover.splitRow)
      return builder.complete(partition, handover)
    })
  }

  #place(id: string, bytes: Uint8Array | undefined): void {
    if (id === SPLIT_ROW_ID) return void (this.#splitRow = bytes)
    if (id === SECRET_ROW_ID) return this.#builders.forEach((builder) => builder.set(id, bytes))
    const key = outboxKeyOf(id)
    if (key !== undefined) return this.#placeOutboxRow(id, bytes && heirsOfRow(key, bytes), bytes)
    const actor = isActorRowId(id) ? parseActorRowId(id) : undefined // sessions stay with the parent
    if (actor !== undefined) this.#builderOf(actor)?.set(id, bytes, actor.type)
  }

  #placeOutboxRow(
    id: string,
    heirs: ReturnType<typeof heirsOfRow> | undefined,
    bytes: Uint8Array | undefined,
  ): void {
    const [before, heir] = [this.#outboxHeirs.get(id), typeof heirs === "object" && this.#builderOf(heirs)]
    if (before !== heir) before?.set(id, undefined)
    if (heir) this.#outboxHeirs.set(id, heir)
    else this.#outboxHeirs.delete(id)
    if (heir) heir.set(id, bytes)
    else if (heirs === "all" || (heirs === undefined && before === undefined))
      for (const builder of this.#builders.values()) builder.set(id, bytes)
  }

  #builderOf(actor: { readonly type: string; readonly key: string }): ShareBuilder | undefined {
    return this.#builders.get(partitionOf(actor, { partitions: this.plan.to, tags: this.plan.tags }))
  }
}

/** Collects the rows of one child. */
class ShareBuilder {
  /** The rows that a replica reads at its start: all but those of existing actors, unless they are erased. */
  readonly loadedRows = new Map<string, Uint8Array>()
  readonly #tree = new StateTree()
  readonly #actorCounts = new Map<string, number>()
  #writes: Rows = new Map()
  #isDigested = true

  /** `type` is the class of an actor or a tombstone. */
  set(id: string, bytes: Uint8Array | undefined, type?: string): void {
    if (bytes === undefined && type === undefined && !this.loadedRows.has(id)) return
    const stored = this.#tree.size - this.loadedRows.size
    if (!(bytes === undefined ? this.#tree.delete(id) : this.#tree.set(id, bytes))) return
    this.#writes.set(id, bytes)
    this.#isDigested = false
    if (
      bytes !== undefined &&
      (type === undefined || isTombstone(bytes) || erasureReasonOf(bytes) !== undefined)
    )
      this.loadedRows.set(id, bytes)
    else this.loadedRows.delete(id)
    const added = this.#tree.size - this.loadedRows.size - stored
    if (type !== undefined) this.#actorCounts.set(type, (this.#actorCounts.get(type) ?? 0) + added)
  }

  /** Returns false if no bucket has needed it. */
  digestSome(bucketsMax: number): boolean {
    if (this.#isDigested) return false
    this.#isDigested = this.#tree.refresh(bucketsMax)
    return true
  }

  takeWrites(): Rows | undefined {
    const writes = this.#writes
    if (writes.size === 0) return undefined
    this.#writes = new Map()
    return writes
  }

  complete(partition: Partition, handover: Handover): Share {
    const tree = this.#tree
    const buckets = new Map([...tree.bucketDigests().entries()].filter(([, one]) => one !== EMPTY_BUCKET))
    const actorCounts = new Map([...this.#actorCounts].filter(([, count]) => count > 0))
    return {
      partition,
      handover,
      root: tree.root(),
      buckets,
      index: { tree, actorCounts },
      loadedRows: this.loadedRows,
    }
  }
}

function outboxKeyOf(id: string): string | undefined {
  return id.startsWith(OUTBOX_PREFIX) ? id.slice(OUTBOX_PREFIX.length) : undefined
}

const OUTBOX_PREFIX = actorRowId(OUTBOX_CLASS.type, "")
