import { Partition, type Partitioning, partitionOf } from "@lockstep/core"

/**
 * A client's knowledge of the partition that owns each actor. It starts with the group's settings, and follows the
 * refusal `Moved`. A partition's count speaks only for the actors that it had, so each has its own.
 */
export class PartitionMap {
  readonly #firstCount: number
  /** The counts that partitions have stated, where they exceed the first. */
  readonly #counts = new Map<Partition, number>()
  #tags: boolean
  #revision = 0

  constructor({ partitions, tags = false }: Partitioning) {
    this.#firstCount = partitions
    this.#tags = tags
  }

  /** Increases whenever an actor's partition may have changed. */
  get revision(): number {
    return this.#revision
  }

  partitionOf(actor: { readonly type: string; readonly key: string }): Partition {
    for (let partitions = this.#firstCount; ;) {
      const partition = partitionOf(actor, { partitions, tags: this.#tags })
      const count = this.#countOf(partition)
      if (count <= partitions) return partition
      partitions = count
    }
  }

  /** Returns the new partitions that have taken actors from `parent`, if that states this count. */
  childrenOf(parent: Partition, { partitions }: Partitioning): ReadonlyArray<Partition> {
    const count = this.#countOf(parent)
    const length = partitions % count === 0 ? partitions / count - 1 : 0
    return Array.from({ length }, (_, index) => Partition(parent + (index + 1) * count))
  }

  /** Takes a statement that a quorum has made. Counts only grow and tags stay on, so a late one changes nothing. */
  follow(parent: Partition, stated: Partitioning): void {
    const children = this.childrenOf(parent, stated)
    if (children.length > 0) for (const one of [parent, ...children]) this.#counts.set(one, stated.partitions)
    this.#tags ||= stated.tags === true
    this.#revision++
  }

  #countOf(partition: Partition): number {
    return this.#counts.get(partition) ?? this.#firstCount
  }
}
