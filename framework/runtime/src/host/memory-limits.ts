import { getHeapStatistics } from "node:v8"

/**
 * Upper bound on the default memory budget for one partition's actors. A larger budget gains little even on
 * large machines, because evicted actors load quickly from disk.
 */
const ACTOR_BYTES_MAX = 256 * 1024 * 1024
/**
 * Fraction of the process's memory that is budgeted for actors, measured by their encoded size. The fraction
 * is small because live objects take a few times their encoded size. Checkpointing and the rest of the
 * process each need about as much memory as those objects.
 */
const ACTOR_MEMORY_SHARE = 1 / 8

/** The memory limits of this process: its V8 heap and its container. */
export interface MemoryLimits {
  readonly heapBytes: number
  /** The container's memory limit. If there is none, this is 0 or an impossibly large number. */
  readonly containerBytes: number
}

/**
 * Returns the default memory budget for actors, in bytes per partition. A bound is essential: all replicas
 * hold the same actors, so they would run out of memory together.
 */
export function defaultActorBytesMax(
  partitions: number,
  limits: MemoryLimits = processMemoryLimits(),
): number {
  const { heapBytes, containerBytes } = limits
  const bytes = containerBytes > 0 ? Math.min(heapBytes, containerBytes) : heapBytes
  return Math.min(ACTOR_BYTES_MAX, Math.floor((bytes * ACTOR_MEMORY_SHARE) / partitions))
}

function processMemoryLimits(): MemoryLimits {
  return { heapBytes: getHeapStatistics().heap_size_limit, containerBytes: process.constrainedMemory() }
}
