import type { CheckpointChanges } from "../../protocol/checkpoint.ts"
import type { CallerRateLimiter } from "../../replica/caller-rate-limiter.ts"
import type { LogCursor } from "../../replica/log-cursor.ts"
import type { BuildCutover } from "./build-cutover.ts"
import { type CheckpointHeader, decodeCheckpointHeader } from "./checkpoint.ts"
import type { CheckpointTracker } from "./checkpoint-tracker.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import type { PeerGossip } from "./peer-gossip.ts"
import type { SchemaTracker } from "./schema-tracker.ts"
import type { Voter } from "./voter.ts"

/** The parts of a new replica that take state from its checkpoint. */
interface RestoredParts {
  readonly voter: Voter
  readonly schema: SchemaTracker
  readonly cutover: BuildCutover
  readonly cursor: LogCursor
  readonly peers: PeerGossip
  readonly checkpoints: CheckpointTracker
  readonly limiter: CallerRateLimiter
}

/** What a replica must still do after it has read its own checkpoint. */
interface StartupPlan {
  /** The log position from which to search for an attested checkpoint, if one is needed from a peer. */
  readonly fetchFrom?: number
  /** Set if the checkpoint was taken at a schema upgrade that requires another build. */
  readonly stoppedAt?: CheckpointHeader | undefined
  /** Rows that still have to be written to disk. */
  readonly toPersist?: CheckpointChanges | undefined
}

/** Loads as much of a replica's own checkpoint as its build may use. Throws WrongBuild or Malformed. */
export function restoreReplica(
  { restore, shardOf }: StateMachineReplicaOptions,
  { voter, schema, cutover, cursor, peers, checkpoints, limiter }: RestoredParts,
): StartupPlan {
  const kept = restore?.header ?? shardOf
  if (kept === undefined) return { toPersist: checkpoints.takeInitial() }
  const found = decodeCheckpointHeader(kept)
  // A checkpoint at position 0 has nothing to restore, but still keeps a different build from executing.
  if (found.seq === 0 && schema.fits(found)) return {}
  voter.held(found.roster)
  cutover.restore(found)
  if (cutover.isStated) schema.adopt(found)
  if (cutover.isFollowing) {
    cursor.restore(found)
    voter.restore(found.roster)
    peers.executed(found.seq, found.chain)
    return {}
  }
  const goesOn = cutover.isStated && (cutover.takesOver || schema.fits(found))
  const beginning = goesOn ? "goes-on" : schema.startFrom(found, restore === undefined ? "shard" : "whole")
  if (beginning === "fetches") {
    voter.restore(found.roster)
    // This build can replay its own entries. Peers may not know this replica's checkpoint.
    return { fetchFrom: (schema.fits(found) ? found.since : found.seq) + 1 }
  }
  if (restore === undefined) return {}
  const header = checkpoints.restore(restore)
  limiter.restore(header.rateLimits)
  cursor.restore(header)
  voter.restore(header.roster)
  checkpoints.reconfigured()
  peers.executed(header.seq, header.chain)
  return {
    stoppedAt: beginning === "stops" ? header : undefined,
    toPersist: checkpoints.initialShards(restore),
  }
}
