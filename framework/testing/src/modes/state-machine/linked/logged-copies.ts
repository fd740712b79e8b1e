import {
  type Digest,
  OPERATOR_SOURCE,
  rosterRejectionReason,
  CORE_ENTRIES,
  unlessMalformed,
} from "@lockstep/core"
import { decodeMessagingEntry, itemsOf, readBatch } from "@lockstep/replication"
import type { World } from "../../../simulator/world.ts"

/**
 * Returns, by a batch's hash, the first log position at which the batch may execute. A quorum of distinct voters
 * must have appended it by then, under one roster and while the partition was not paused.
 */
export function quorumPositionsOf({ log, genesis, mode: { quorum } }: World): ReadonlyMap<Digest, number> {
  const positions = new Map<Digest, number>()
  const writers = new Map<Digest, Set<string>>()
  let [roster, revision, isPaused] = [genesis, 0, false]
  for (const logged of log.entries()) {
    const { source, seq } = logged
    const envelope = CORE_ENTRIES.read(logged)
    if (envelope?._tag === "Reconfiguration") {
      if (rosterRejectionReason(envelope.roster, { source, current: roster, quorum }) !== undefined) continue
      roster = envelope.roster
      writers.clear()
    }
    const entry = decodeMessagingEntry(logged.payload)
    if (entry?._tag === "Change" && source === OPERATOR_SOURCE && entry.revision === revision + 1) {
      revision++
      if (entry.change._tag === "Pause") isPaused = entry.change.isPaused
    }
    if (isPaused || roster.voters.every((voter) => source !== `replica.${voter}`)) continue
    const batches = itemsOf(entry).flatMap((item) => (item._tag === "Inbound" ? item.batches : []))
    for (const hash of batches.flatMap(hashesOf)) {
      const known = (writers.get(hash) ?? new Set<string>()).add(source)
      writers.set(hash, known)
      if (known.size >= quorum && !positions.has(hash)) positions.set(hash, seq)
    }
  }
  return positions
}

function hashesOf(bytes: Uint8Array): ReadonlyArray<Digest> {
  return unlessMalformed(() => [readBatch(bytes).hash]) ?? []
}
