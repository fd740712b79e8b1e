import { type Partition, type Partitioning, partitionOf } from "@lockstep/core"
import { childrenOf } from "../split/state.ts"

/**
 * A client's knowledge of the partition that owns each actor. It starts with the group's settings, and follows the
 * refusal `Moved`. A partition's count speaks only for the actors that it had, so each has its own.
 */
export class PartitionMap {
  readonly #firstCount: number
  /** The counts that partitions have stated, where they exceed the first. */
  readonly #counts = new Map<Partition, number>()
  /** The different values of `#counts`, highest first. */
  #stated: ReadonlyArray<number> = []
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
    // Partitions split at different moments, so an actor's owner under the highest count may not exist yet.
    for (const partitions of this.#stated) {
      const partition = partitionOf(actor, { partitions, tags: this.#tags })
      if (this.countOf(partition) >= partitions) return partition
    }
    return partitionOf(actor, { partitions: this.#firstCount, tags: this.#tags })
  }

  /** Returns the group's number of partitions, as far as this partition is known to have split. */
  countOf(partition: Partition): number {
    return this.#counts.get(partition) ?? this.#firstCount
  }

  /** Whether `other`, if it exists, has taken actors that this map still assigns to `parent`. */
  isUnknownChild(parent: Partition, other: Partition): boolean {
    return other !== parent && other % this.countOf(parent) === parent
  }

  /** Returns the new partitions that have taken actors from `parent`, if that is known and states this count. */
  childrenOf(parent: Partition, { partitions: to }: Partitioning): ReadonlyArray<Partition> {
    const from = this.countOf(parent)
    return parent < from && to % from === 0 ? childrenOf(parent, { from, to }) : []
  }

  /** Takes a statement that a quorum has made. Counts only grow and tags stay on, so a late one changes nothing. */
  follow(parent: Partition, stated: Partitioning): void {
    const children = this.childrenOf(parent, stated)
    if (children.length > 0) for (const one of [parent, ...children]) this.#counts.set(one, stated.partitions)
    this.#stated = [...new Set(this.#counts.values())].toSorted((a, b) => b - a)
    this.#tags ||= stated.tags === true
    this.#revision++
  }
}
