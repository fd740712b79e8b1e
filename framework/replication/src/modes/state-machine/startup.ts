import { WrongBuild } from "@lockstep/actor"
import { unlessMalformed } from "@lockstep/core"
import type { CheckpointChanges, CheckpointReader } from "../../protocol/checkpoint.ts"
import type { LogCursor } from "../../replica/log-cursor.ts"
import { SPLIT_ROW_ID } from "../../split/state.ts"
import { parseActorRow } from "../../storage/row.ts"
import { BuildCutover } from "./build-cutover.ts"
import { type CheckpointHeader, decodeCheckpointHeader } from "./checkpoint.ts"
import type { CheckpointTracker } from "./checkpoint-tracker.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import type { PeerGossip } from "./peer-gossip.ts"
import { type PartitionState } from "./partition-state.ts"
import { SchemaTracker } from "./schema-tracker.ts"
import { VerdictTally } from "./verdict-tally.ts"

interface ReplicaParts {
  readonly state: PartitionState
  readonly cursor: LogCursor
  readonly peers: PeerGossip
  readonly checkpoints: CheckpointTracker
}

/** The work that remains for a replica after it has read its own checkpoint. */
interface StartupPlan {
  /** The log position from which to search for an attested checkpoint, if one is needed from a peer. */
  readonly fetchFrom?: number
  /** Rows that still have to be written to disk. */
  readonly toPersist?: CheckpointChanges | undefined
}

/** Loads as much of a replica's own checkpoint as its build may use. Throws WrongBuild or Malformed. */
export function restoreReplica(
  { restore, shelf, shardOf, shardHeaders = [] }: StateMachineReplicaOptions,
  { state, cursor, peers, checkpoints }: ReplicaParts,
): StartupPlan {
  const { voter, schema, cutover } = state
  const kept = restore?.header ?? shardOf
  if (kept === undefined) return { toPersist: checkpoints.takeInitial() }
  const found = decodeCheckpointHeader(kept)
  // A checkpoint at position 0 has nothing to restore. It keeps a different build from executing, unless the log does.
  if (found.seq === 0 && (schema.fits(found) || cutover.awaitsFirstBuild)) return {}
  for (const header of [...shardHeaders, kept]) {
    const { roster, seq } = unlessMalformed(() => decodeCheckpointHeader(header)) ?? found
    voter.held(roster, seq)
  }
  cutover.restore(found)
  if (cutover.isStated) schema.adopt(found)
  if (cutover.isFollowing) {
    cursor.restore(found)
    voter.restore(found.roster)
    state.verdicts = new VerdictTally(found.stuck?.verdicts)
    peers.executed(found.seq, found.chain)
    return {}
  }
  // This build would derive the same rows. No peer can serve a checkpoint before the child has its first build.
  const isCoveredChild = !cutover.isStated && schema.covers(found) && shelf?.read(SPLIT_ROW_ID) !== undefined
  const goesOn = cutover.isStated
    ? cutover.takesOver || schema.fits(found)
    : cutover.awaitsFirstBuild && found.schema.number === 0 && (isCoveredChild || !hasActors(shelf))
  const beginning = goesOn ? "goes-on" : schema.startFrom(found, restore === undefined ? "shard" : "whole")
  if (beginning === "fetches") {
    voter.restore(found.roster)
    // This build can replay its own entries. Peers may not know this replica's checkpoint.
    return { fetchFrom: (schema.fits(found) ? found.since : found.seq) + 1 }
  }
  if (restore === undefined) return {}
  const header = checkpoints.restore(restore)
  checkpoints.reconfigured()
  peers.executed(header.seq, header.chain)
  if (beginning === "stops") state.stoppedAt = header
  return { toPersist: checkpoints.initialShards(restore) }
}

/** Whether this build could start from a peer's checkpoint, if only to wait for its turn. Throws Malformed. */
export function mayStartFrom(options: StateMachineReplicaOptions, header: CheckpointHeader): boolean {
  if (header.builds === undefined) return new SchemaTracker(options.definitions, options).fits(header)
  try {
    new BuildCutover(options, { votes: 1, roster: header.roster, keepsCopies: true }).restore(header)
    return true
  } catch (cause) {
    if (cause instanceof WrongBuild) return false
    throw cause
  }
}

/** A checkpoint that precedes the first build holds only sessions, which suit any classes, unless it is a backup's. */
function hasActors(shelf: CheckpointReader | undefined): boolean {
  for (const [id, bytes] of shelf?.rows() ?? []) if (parseActorRow(id, bytes) !== undefined) return true
  return false
}
