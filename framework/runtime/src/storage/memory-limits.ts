import { totalmem } from "node:os"
import { getHeapSpaceStatistics, getHeapStatistics } from "node:v8"
import { isMainThread, resourceLimits, Worker } from "node:worker_threads"
import { ContainerGuard } from "./garbage.ts"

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

/** With a lower limit, ordinary calls would wait for ordinary checkpoints. */
const UNWRITTEN_BYTES_MIN = 4 * 1024 * 1024

/**
 * Memory is low beyond this share of a limit. A checkpoint needs about as much again while it is written, and
 * V8 spends most of its time on garbage collection long before a small heap is full.
 */
const LOW_MEMORY_SHARE = 1 / 4
/** Beyond this share, the heap is crowded. The rest is for garbage, and for the watchdog's limit of one call. */
const CROWDED_HEAP_SHARE = 1 / 2
/** Beyond this share, V8 or the kernel may end the process at any moment. */
const EXHAUSTED_SHARE = 7 / 8
/** The heap and the buffers outside it may together take this many times the heap's limit, or the container's limit. */
const TOTAL_MEMORY_FACTOR = 4
/** While memory is low, an actor is assumed to take this much, together with its share of a checkpoint. */
const ASSUMED_ACTOR_BYTES = 64 * 1024
/** A checkpoint for fewer actors would free too little. */
const HEADROOM_ACTORS_MIN = 64
/** A measurement takes up to 50 µs, so it is repeated only once memory may be low, and at most this often. */
const MEASURE_EVERY_MS = 10
/** The highest rate at which a program is assumed to fill memory. */
const GROWTH_BYTES_PER_MS_MAX = 8 * 1024 * 1024
const MIB = 1024 * 1024
/** A thread has its limits a few milliseconds after its start. */
const THREAD_START_MS_MAX = 5000

/** The memory limits of this process: its V8 heap and its container. */
export interface MemoryLimits {
  /** The limit of the heap's old generation, which holds everything that lasts. */
  readonly heapBytes: number
  /** The container's limit, or a worker's share of the machine. Without either, this is 0 or an impossibly large number. */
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

/** Returns the replica option `unwrittenBytesMax`. Unwritten changes may take as much memory as the cached actors. */
export function unwrittenBytesMaxOf(actorBytesMax = ACTOR_BYTES_MAX): number {
  return Math.max(UNWRITTEN_BYTES_MIN, actorBytesMax)
}

/** The memory that this process uses, including garbage. */
export interface MemoryUse {
  /** The heap's old generation. */
  readonly heapBytes: number
  /** The whole heap, and the buffers outside it. */
  readonly totalBytes: number
}

/** Returns the value of the replica option `actorHeadroom`. */
export function actorHeadroomOf(use: MemoryUse, limits: MemoryLimits): number {
  if (bytesUntil(LOW_MEMORY_SHARE, use, limits) > 0) return Infinity
  return Math.max(HEADROOM_ACTORS_MIN, Math.floor(bytesUntil(1, use, limits) / ASSUMED_ACTOR_BYTES))
}

/** Returns the time for which a measurement holds. Memory is low before the heap is crowded. */
export function measurementLifetimeMs(use: MemoryUse, limits: MemoryLimits): number {
  return Math.max(MEASURE_EVERY_MS, bytesUntil(LOW_MEMORY_SHARE, use, limits) / GROWTH_BYTES_PER_MS_MAX)
}

/** Returns the growth after which the process uses this share of one of its limits. */
function bytesUntil(share: number, use: MemoryUse, { heapBytes, containerBytes }: MemoryLimits): number {
  const totalBytes = Math.min(containerBytes || Infinity, TOTAL_MEMORY_FACTOR * heapBytes)
  return Math.min(share * heapBytes - use.heapBytes, share * totalBytes - use.totalBytes)
}

/** The option `actorHeadroom` of every partition in this process. They share one heap, so they share one figure. */
export function processActorHeadroom(): number {
  return measure().headroom
}

/** The option `isHeapCrowded` of every partition in this process. */
export function isHeapCrowded(): boolean {
  return measure().isCrowded
}

/** Garbage counts, so the answer is certain only after a collection. */
export function isMemoryExhausted(): boolean {
  return bytesUntil(EXHAUSTED_SHARE, processMemoryUse(), processMemoryLimits()) < 0
}

interface Measurement {
  readonly limits: MemoryLimits
  readonly untilMs: number
  readonly headroom: number
  readonly isCrowded: boolean
}

let measured: Measurement | undefined
let guard: ContainerGuard | undefined

function measure(): Measurement {
  const nowMs = performance.now()
  if (measured !== undefined && nowMs < measured.untilMs) return measured
  const limits = measured?.limits ?? processMemoryLimits()
  guard ??= new ContainerGuard(limits.containerBytes)
  guard.check()
  const use = processMemoryUse()
  const isCrowded =
    use.heapBytes > CROWDED_HEAP_SHARE * Math.min(limits.heapBytes, limits.containerBytes || Infinity)
  const untilMs = nowMs + measurementLifetimeMs(use, limits)
  return (measured = { limits, untilMs, headroom: actorHeadroomOf(use, limits), isCrowded })
}

function processMemoryUse(): MemoryUse {
  const { used_heap_size: usedBytes, external_memory: externalBytes } = getHeapStatistics()
  const young = getHeapSpaceStatistics().filter(({ space_name: name }) => name.startsWith("new_"))
  const youngBytes = young.reduce((sum, { space_used_size: bytes }) => sum + bytes, 0)
  return { heapBytes: usedBytes - youngBytes, totalBytes: usedBytes + externalBytes }
}

let youngBytesMax: number | undefined

export function processMemoryLimits(): MemoryLimits {
  const { heap_size_limit: bytes } = getHeapStatistics()
  const heapBytes = bytes - (youngBytesMax ??= youngGenerationBytesMax(bytes))
  const [workers, containerBytes] = [Number(process.env["LOCKSTEP_WORKERS"]), process.constrainedMemory()]
  return {
    heapBytes,
    containerBytes: workers > 1 ? Math.min(containerBytes || Infinity, totalmem() / workers) : containerBytes,
  }
}

/** V8 reports one limit for both generations. The young one has three semi-spaces, each a power of two in size. */
function youngGenerationBytesMax(limitBytes: number): number {
  // Where V8's choice is unknown, an estimate that is too high does less harm.
  const semiSpaceMb =
    flagOf("max-semi-space-size") ?? (chosenYoungMb() ?? Math.min(192, limitBytes / MIB / 4)) / 3
  return 3 * 2 ** Math.ceil(Math.log2(semiSpaceMb)) * MIB
}

/** Returns the value of a numeric flag of V8. The last one counts, and 0 selects the default. */
function flagOf(name: string): number | undefined {
  const flags = [process.env["NODE_OPTIONS"], ...process.execArgv].join(" ").replaceAll("_", "-")
  return Number([...flags.matchAll(new RegExp(`-${name}="?(\\d+)`, "g"))].at(-1)?.[1]) || undefined
}

/** V8's choice depends on its version, and on the memory of the machine or container. Only a worker thread reveals it. */
function chosenYoungMb(): number | undefined {
  if (flagOf("max-heap-size") !== undefined) return undefined // V8 then divides that size
  if (!isMainThread) return resourceLimits.maxYoungGenerationSizeMb
  try {
    const thread = new Worker("", { eval: true, execArgv: [], env: {} }).on("error", () => undefined)
    const [sleep, endMs] = [new Int32Array(new SharedArrayBuffer(4)), performance.now() + THREAD_START_MS_MAX]
    const reported = (): number => thread.resourceLimits?.maxYoungGenerationSizeMb ?? 0
    while (reported() <= 0 && performance.now() < endMs) Atomics.wait(sleep, 0, 0, 1)
    const mb = reported()
    void thread.terminate()
    return mb > 0 ? mb : undefined
  } catch {
    return undefined // Node's permission model may forbid threads
  }
}
