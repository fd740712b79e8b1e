import { digest } from "./digest.ts"
import { Partition } from "./ids.ts"
import { PAGE_TYPE, parsePageKey } from "./page-row.ts"

/** Maximum number of partitions in a group. Each partition's log is a separate Raft group in JetStream. */
export const PARTITIONS_MAX = 256

/** The settings of a group that decide to which partition an actor belongs. */
export interface Partitioning {
  readonly partitions: number
  /** Whether keys that start with the same `{tag}` share a partition, in every class. Default: false. */
  readonly tags?: boolean | undefined
}

/** Returns the partition that an actor, or a page of its tables, belongs to. The hash is stable across releases and machines. */
export function partitionOf(
  row: { readonly type: string; readonly key: string },
  { partitions, tags }: Partitioning,
): Partition {
  if (partitions === 1) return Partition(0)
  const { type, key } = row.type === PAGE_TYPE ? parsePageKey(row.key) : row
  const name = (tags === true ? tagOf(key) : undefined) ?? `${type}\0${key}`
  return Partition(Number.parseInt(digest(name).slice(0, 8), 16) % partitions)
}

/** Returns the text between a leading `{` and the first `}`, unless it is empty. */
export function tagOf(key: string): string | undefined {
  const end = key.startsWith("{") ? key.indexOf("}") : -1
  return end > 1 ? key.slice(1, end) : undefined
}
