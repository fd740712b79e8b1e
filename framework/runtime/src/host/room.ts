import { getHeapStatistics } from "node:v8"

/** However large the machine is: what is on the disk is read back quickly. */
const ACTOR_BYTES_MAX = 256 * 1024 * 1024
/** An actor takes up to a few times its bytes as objects. What changes, and is put into a checkpoint, needs as much again, and so does everything else. */
const SHARE = 1 / 8

/** What this process may take: of objects, and altogether, where a container says so. */
export interface Room {
  readonly heapBytes: number
  /** 0, or more than any machine has, where there is no limit. */
  readonly containerBytes: number
}

/** Bytes of actors that a partition may leave in memory, where nobody says otherwise: all replicas are equal, so that too many of them would end them all together. */
export function actorBytesFor(partitions: number, room: Room = roomHere()): number {
  const { heapBytes, containerBytes } = room
  const bytes = containerBytes > 0 ? Math.min(heapBytes, containerBytes) : heapBytes
  return Math.min(ACTOR_BYTES_MAX, Math.floor((bytes * SHARE) / partitions))
}

function roomHere(): Room {
  return { heapBytes: getHeapStatistics().heap_size_limit, containerBytes: process.constrainedMemory() }
}
