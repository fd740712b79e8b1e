import { digest } from "./digest.ts"
import { Partition } from "./ids.ts"

/**
 * Returns the partition that an actor permanently belongs to. The hash is stable across releases and
 * machines.
 */
export function partitionOf(
  actor: { readonly type: string; readonly key: string },
  partitions: number,
): Partition {
  if (partitions === 1) return Partition(0)
  return Partition(Number.parseInt(digest(`${actor.type}\0${actor.key}`).slice(0, 8), 16) % partitions)
}
