import { ActorTable, usesMessaging } from "@lockstep/actor"
import { SessionTable } from "@lockstep/core"
import type { CheckpointChanges } from "../../protocol/checkpoint.ts"
import { LogCursor } from "../../replica/log-cursor.ts"
import { BatchExecutor } from "./batch-executor.ts"
import { BuildCutover } from "./build-cutover.ts"
import { type CheckpointHeader, decodeCheckpointHeader } from "./checkpoint.ts"
import { type CheckpointPolicy, CheckpointTracker } from "./checkpoint-tracker.ts"
import { StateMachineMessaging } from "./messaging.ts"
import type { StateMachineReplicaOptions } from "./options.ts"
import { PeerGossip } from "./peer-gossip.ts"
import { SchemaTracker } from "./schema-tracker.ts"
import { Voter } from "./voter.ts"

/** The objects that hold a replica's state. */
interface ReplicaParts {
  readonly voter: Voter
  readonly schema: SchemaTracker
  readonly cutover: BuildCutover
  readonly cursor: LogCursor
  readonly peers: PeerGossip
  readonly actors: ActorTable
  readonly sessions: SessionTable
  readonly messaging: StateMachineMessaging | undefined
  readonly execution: BatchExecutor
  readonly checkpoints: CheckpointTracker
}

/** Creates the parts of a replica that has executed nothing. */
export function createReplicaParts(
  options: StateMachineReplicaOptions,
  holding: CheckpointPolicy,
): ReplicaParts {
  const { definitions, roster, logId: log, observer, stopwatch } = options
  const { votes, coding } = holding
  const voter = new Voter(options, votes)
  const schema = new SchemaTracker(definitions)
  const cutover = new BuildCutover(options, { votes, roster, keepsCopies: coding === undefined })
  const peers = new PeerGossip(options, voter, schema, votes)
  const actors = new ActorTable(options)
  const sessions = new SessionTable(options.sessionLimits)
  const cursor = new LogCursor(options)
  const messaging = usesMessaging(definitions)
    ? new StateMachineMessaging(options, { actors, cursor, voter, semantics: () => cutover.semantics })
    : undefined
  const state = { actors, sessions, outbox: messaging?.outbox }
  const execution = new BatchExecutor({ log, past: cursor, ...state, observer, stopwatch })
  const checkpoints = new CheckpointTracker(options, holding, voter, state, () => ({
    ...cursor.position,
    ...schema.stated,
    roster: voter.roster,
    builds: cutover.encoded,
    rateLimits: execution.limiter.snapshot,
  }))
  return { voter, schema, cutover, cursor, peers, actors, sessions, messaging, execution, checkpoints }
}

/** The work that remains for a replica after it has read its own checkpoint. */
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
  { voter, schema, cutover, cursor, peers, checkpoints, execution, messaging }: ReplicaParts,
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
  execution.limiter.restore(header.rateLimits)
  cursor.restore(header)
  messaging?.restored()
  voter.restore(header.roster)
  checkpoints.reconfigured()
  peers.executed(header.seq, header.chain)
  return {
    stoppedAt: beginning === "stops" ? header : undefined,
    toPersist: checkpoints.initialShards(restore),
  }
}
