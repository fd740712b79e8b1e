import { clientReads } from "./client-capabilities.ts"
import type { Partition } from "./ids.ts"
import type { RefusalReason } from "./outcome.ts"
import { type Partitioning, partitionOf, PARTITIONS_MAX } from "./partition.ts"

// Replicas vote on the refusal details in this file. Change these texts only with `SEMANTICS_VERSION`.

/** Tells one partition's own actors from those that a caller has sent to the wrong partition. */
export class Ownership {
  readonly #partition: Partition
  readonly #partitioning: Partitioning

  /** Returns undefined if callers of every version find the right partition, so that nothing needs a check. */
  static of(partition: Partition, { partitions = 1, tags }: Partial<Partitioning>): Ownership | undefined {
    return tags === true && partitions > 1 ? new Ownership(partition, { partitions, tags }) : undefined
  }

  private constructor(partition: Partition, partitioning: Partitioning) {
    this.#partition = partition
    this.#partitioning = partitioning
  }

  /** Costs one hash. An actor that the partition stores is never foreign. */
  isForeign(actor: { readonly type: string; readonly key: string }): boolean {
    return partitionOf(actor, this.#partitioning) !== this.#partition
  }

  /**
   * Returns the refusal of a call to a foreign actor. A client of an earlier version of Lockstep gets
   * `InvalidArgument`, which also tells it that nothing was executed.
   */
  refusalFor(client: string): readonly [reason: RefusalReason, detail: string] {
    const { partitions, tags } = this.#partitioning
    return clientReads(client, "Moved")
      ? ["Moved", `${partitions}${tags === true ? " tags" : ""}`]
      : [
          "InvalidArgument",
          "the actor is in a partition that this version of Lockstep cannot find; upgrade the caller to 0.2.0 or later",
        ]
  }
}

/** Reads the detail of the refusal `Moved`. Returns undefined if it is malformed. */
export function partitioningInRefusal(detail: string): Partitioning | undefined {
  const [, count, tags] = /^([1-9]\d*)( tags)?$/.exec(detail) ?? []
  return Number(count) <= PARTITIONS_MAX ? { partitions: Number(count), tags: tags !== undefined } : undefined
}
