import type { Partition } from "./ids.ts"
import { type Partitioning, partitionOf, PARTITIONS_MAX } from "./partition.ts"

// Replicas vote on the refusal details in this file. Change these texts only with `SEMANTICS_VERSION`.

interface OwnershipOptions extends Partitioning {
  /** Whether the partition has divided, or has come from a division. Default: false. */
  readonly hasSplit?: boolean
  /** Whether it still has rows of the actors that it has given to its children. Default: false. */
  readonly storesForeignActors?: boolean
}

/** Tells one partition's own actors from those that a caller has sent to the wrong partition. */
export class Ownership {
  readonly partition: Partition
  readonly partitioning: Partitioning
  readonly hasSplit: boolean
  /** If false, an actor that exists in the partition is its own, and needs no check. */
  readonly storesForeignActors: boolean

  /** Returns undefined if the group has neither split nor placed actors by tags, so that nothing needs a check. */
  static of(partition: Partition, options: Partial<OwnershipOptions>): Ownership | undefined {
    const { partitions = 1, tags, hasSplit } = options
    const isChecked = hasSplit === true || (tags === true && partitions > 1)
    return isChecked ? new Ownership(partition, { ...options, partitions }) : undefined
  }

  private constructor(partition: Partition, options: OwnershipOptions) {
    this.partition = partition
    this.partitioning = { partitions: options.partitions, tags: options.tags }
    this.hasSplit = options.hasSplit === true
    this.storesForeignActors = options.storesForeignActors === true
  }

  /** Costs one hash. */
  isForeign(actor: { readonly type: string; readonly key: string }): boolean {
    return partitionOf(actor, this.partitioning) !== this.partition
  }

  /** The detail of the refusal `Moved`, which a call to a foreign actor gets. */
  get movedDetail(): string {
    const { partitions, tags } = this.partitioning
    return `${partitions}${tags === true ? " tags" : ""}`
  }
}

/** Reads the detail of the refusal `Moved`. Returns undefined if it is malformed. */
export function partitioningInRefusal(detail: string): Partitioning | undefined {
  const [, count, tags] = /^([1-9]\d*)( tags)?$/.exec(detail) ?? []
  return Number(count) <= PARTITIONS_MAX ? { partitions: Number(count), tags: tags !== undefined } : undefined
}
