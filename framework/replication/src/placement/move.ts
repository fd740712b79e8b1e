import { Epoch, isSameMembership, type ReplicaId, type Roster } from "@lockstep/core"
import type { ReplicationMode } from "../protocol/mode.ts"
import type { ReplicaStatus } from "../protocol/status.ts"
import type { TermStatus } from "../protocol/term.ts"

/** A replica's report to the operator on one of its partitions. A faulty replica can say anything. */
export interface MoveProgress {
  /** The latest epoch that the replica has both read in the log and recorded on its disk. */
  readonly epoch: number
  readonly applied: number
  /** The log position of the latest checkpoint that enough voters have stored. */
  readonly durable: number
  /** The voters that keep a later checkpoint from counting as stored. */
  readonly awaited?: ReadonlyArray<ReplicaId> | undefined
  /** The replica's own roster, if it hosts the partition. */
  readonly roster?: Roster | undefined
  /** The reason that the replica could not vote now, as the predicate of a sentence. */
  readonly obstacle?: string | undefined
  /** Whether the replica runs another build than the active one. */
  readonly hasOtherBuild?: boolean
  /** Whether the partition has divided, and its children may still have to be derived from it. */
  readonly keepsChildren?: boolean
  readonly term?: Pick<TermStatus, "inSync" | "leased" | "offer"> | undefined
}

/** The operator's view of a partition. Only the roster must outlive an operator, so another can continue its move. */
export interface MoveView {
  readonly mode: Pick<ReplicationMode, "quorum" | "holders" | "storage" | "traits">
  /** The roster in the stream's metadata. No entry that the log still holds has a later one. */
  readonly roster: Roster
  /** A log position at which `roster` is in effect. */
  readonly since: number
  /** The next roster, if the metadata proposes one. Its entry may be among the truncated ones. */
  readonly proposed: Roster | undefined
  /** The position of the last truncated entry, or 0. */
  readonly truncatedUpTo: number
  readonly progress: ReadonlyMap<string, MoveProgress>
  /** The answers of a moment before. A replica keeps up if it has reached the position that a quorum had then. */
  readonly earlier: ReadonlyMap<string, MoveProgress>
  /** The replicas that are not connected. Any other that does not answer may only be busy. */
  readonly absent: ReadonlySet<string>
  /** The replicas whose data the operator gives up if the election of a primary waits for them. */
  readonly lost: ReadonlyArray<ReplicaId>
  /** The wait for the current step. It is `"long"` once in a few seconds, and `"overdue"` after the deadline. */
  readonly delay: "short" | "long" | "overdue"
  /** The log position of this operator's first request for a checkpoint. */
  readonly requested: number | undefined
  /** Whether this operator has carried out a `Truncate` step. */
  readonly isTruncated: boolean
}

export type MoveStep =
  /** Append the roster, and copy it to the stream's metadata. */
  | { readonly _tag: "Reconfigure"; readonly roster: Roster }
  /** Copy this roster to the metadata. Its entry was truncated before any operator had done so. */
  | { readonly _tag: "Adopt"; readonly roster: Roster; readonly why: string }
  | { readonly _tag: "HandOver"; readonly to: ReplicaId; readonly why: string }
  /** Append a request for a checkpoint. */
  | { readonly _tag: "Checkpoint"; readonly why: string }
  | { readonly _tag: "Truncate"; readonly below: number }
  | { readonly _tag: "Wait"; readonly why: string }
  | { readonly _tag: "Done" }

const NO_CHECKPOINT = "too few voters have stored a checkpoint"
/** The old voters may be those of the children, which they derive from their files of the parent. */
const KEEPS_CHILDREN = "the partition has split, and its children are not durable yet"

/**
 * Returns the next step that brings a partition to the voters `target`.
 *
 * 1. The log is truncated. The new replicas become standbys, one at a time, and copy the state.
 * 2. Once they keep up, they become voters, and the old voters become standbys.
 * 3. Once the voters have stored the state, the standbys leave the roster, which makes them delete their files.
 */
export function nextMoveStep(target: ReadonlyArray<ReplicaId>, view: MoveView): MoveStep {
  const check = nextRosterCheck(view)
  if (check !== undefined) return check
  const { voters, standbys } = view.roster
  const joining = without(target, voters)
  const unlisted = without(joining, standbys)
  if (joining.length === 0 && voters.length === target.length && standbys.length === 0)
    return { _tag: "Done" }
  const hasPrimary = view.mode.traits.decides === "primary"
  // During an election, a new roster would give up the data of the replicas that the last one has removed.
  if (hasPrimary && primaryOf(view) === undefined) return nextElectionStep(target, view)
  const [unready] = without(joining, unlisted).flatMap((replica) => whyUnfit(replica, view) ?? [])
  if (unready !== undefined) return wait(unready)
  if (unlisted.length > 0 && !view.isTruncated) return nextTruncationStep(view)
  // Loading a large state blocks a replica. Its other partitions mask one such replica, but not several.
  if (unlisted.length > 0) return reconfigure(view, voters, [...standbys, ...unlisted.slice(0, 1)])
  return hasPrimary ? nextPrimaryStep(target, view) : nextVotingStep(target, view)
}

/** Returns a replica's answer to the operator. `recordedEpoch` is the value that {@link hostingOf} gets. */
export function moveProgressOf(status: ReplicaStatus, recordedEpoch: number): MoveProgress {
  const { roster, applied, durable, term, build } = status
  const phase = status.split?.().state.phase
  return {
    epoch: Math.min(roster.epoch, recordedEpoch),
    applied,
    durable: term?.logBelow ?? durable,
    awaited: status.awaitedHolders?.(),
    roster,
    obstacle: obstacleOf(status),
    hasOtherBuild: build?.executes === false,
    ...(phase?._tag === "Divided" && phase.prunedSteps === 0 && { keepsChildren: true }),
    term: term && { inSync: term.inSync, leased: term.leased, offer: term.offer },
  }
}

/**
 * Decides what a replica of a placed group does with a partition, given the roster in the stream's metadata.
 * `recordedEpoch` is that of the latest roster that has listed the replica, or 0. The replica must store it before it
 * hosts the partition, because a server that lags can return a roster from before the replica joined.
 */
export function hostingOf(replica: ReplicaId, roster: Roster, recordedEpoch: number): "host" | "delete" {
  const isListed = roster.voters.includes(replica) || roster.standbys.includes(replica)
  return isListed || roster.epoch <= recordedEpoch ? "host" : "delete"
}

/** Only the replicas know whether the log has taken a proposed roster before it was truncated. */
function nextRosterCheck(view: MoveView): MoveStep | undefined {
  const { roster, progress, proposed, truncatedUpTo } = view
  const reported = roster.voters.flatMap((voter) => progress.get(voter)?.roster ?? [])
  const isProven = (one: Roster): boolean =>
    reported.filter((other) => other.epoch === one.epoch && isSameMembership(one, other)).length >=
    witnessesOf(view)
  const later = reported.find((one) => one.epoch > roster.epoch && isProven(one))
  if (later !== undefined)
    return { _tag: "Adopt", roster: later, why: "the stream's metadata lacks the latest roster" }
  const unchangedUpTo = provenPositionOf(view, (voter) => {
    const own = progress.get(voter)
    return own?.roster?.epoch === roster.epoch ? own.applied : 0
  })
  // Appending it again settles the question, and is as safe as a first append that arrives late.
  return proposed !== undefined && unchangedUpTo < truncatedUpTo
    ? { _tag: "Reconfigure", roster: proposed }
    : undefined
}

/** A new replica replays a complete log, however long. Truncation makes it copy a checkpoint instead. */
function nextTruncationStep(view: MoveView): MoveStep {
  const { mode, roster, progress, absent, requested, delay } = view
  const durable = provenPositionOf(view, (voter) => progress.get(voter)?.durable)
  const able = roster.voters.filter(
    (voter) => !absent.has(voter) && progress.get(voter)?.obstacle === undefined,
  )
  // The move only gets slower without a recent checkpoint, so it does not fail for the lack of one.
  if (mode.traits.decides === "votes" && able.length >= mode.holders && delay !== "overdue") {
    if (requested === undefined) return { _tag: "Checkpoint", why: NO_CHECKPOINT }
    if (durable < requested) return wait(whyNoCheckpoint(view))
  }
  // Replicas that lag keep their entries.
  const positions = [...roster.voters, ...roster.standbys].flatMap((one) => progress.get(one)?.applied ?? [])
  return { _tag: "Truncate", below: Math.max(1, Math.min(durable, ...positions)) }
}

function nextVotingStep(target: ReadonlyArray<ReplicaId>, view: MoveView): MoveStep {
  const { mode, roster, since, progress } = view
  const { voters, standbys } = roster
  if (without(voters, target).length + without(target, voters).length > 0) {
    const unfit = target.flatMap((replica) => whyUnfit(replica, view) ?? [])
    const answerOf = (voter: ReplicaId): MoveProgress | undefined =>
      progress.get(voter) ?? view.earlier.get(voter)
    // Voters of two builds may have no vote to spare for a new voter that only claims to have the state.
    const isUpgrading = target.some((voter) => answerOf(voter)?.hasOtherBuild === true)
    // A voter that must still fetch a checkpoint believes only the attestations of voters, so working ones stay for it.
    const isRecovering =
      target.map(answerOf).some((own) => !isWorking(own) || own?.epoch !== roster.epoch) &&
      without(voters, target).map(answerOf).some(isWorking)
    if (isUpgrading || isRecovering || target.length - unfit.length < mode.quorum)
      return wait(unfit.join("; "))
    // The children's voters derive them only while they execute the parent, which a standby of another build does not.
    if (target.filter((voter) => answerOf(voter)?.keepsChildren === true).length >= mode.quorum)
      return wait(KEEPS_CHILDREN)
    return reconfigure(view, target, without([...voters, ...standbys], target))
  }
  // One of these voters is correct, so the log has the certificate.
  const witnesses = voters.filter((voter) => {
    const { durable = 0, hasOtherBuild } = progress.get(voter) ?? {}
    return durable >= since && hasOtherBuild !== true // a voter that executes nothing cannot know of a split
  })
  const sparing = witnesses.filter((voter) => progress.get(voter)?.keepsChildren !== true)
  if (witnesses.length >= mode.quorum)
    return sparing.length >= mode.quorum ? reconfigure(view, voters, []) : wait(KEEPS_CHILDREN)
  // A new roster usually causes a checkpoint by itself.
  return { _tag: view.delay === "long" ? "Checkpoint" : "Wait", why: whyNoCheckpoint(view) }
}

/** With erasure coding, a single voter can keep every checkpoint from counting, although the partition serves. */
function whyNoCheckpoint(view: MoveView): string {
  const { mode, roster, progress } = view
  if (mode.storage !== "shards") return NO_CHECKPOINT
  const obstacles = roster.voters.flatMap((voter) => {
    const witnesses = roster.voters.filter((other) => progress.get(other)?.awaited?.includes(voter))
    const isAwaited = witnesses.length >= witnessesOf(view)
    return whyUnfit(voter, view) ?? (isAwaited ? `${voter} has stored no matching shard` : [])
  })
  const blockers = obstacles.length === 0 ? "" : `, but ${obstacles.join(", and ")}`
  return `${NO_CHECKPOINT} (it needs the shards of ${mode.holders} voters${blockers})`
}

/** An election can need every in-sync replica. A roster ends the wait for those that it does not name as voters. */
function nextElectionStep(target: ReadonlyArray<ReplicaId>, view: MoveView): MoveStep {
  const { mode, roster, progress, lost, delay } = view
  const [latest] = [...progress.values()].toSorted((a, b) => b.applied - a.applied)
  const inSync = latest?.epoch === roster.epoch ? (latest.term?.inSync ?? []) : []
  const silent = inSync.filter((replica) => progress.get(replica)?.term === undefined)
  if (silent.length === 0) return wait("the partition has no primary")
  if (silent.length === inSync.length)
    return wait(
      `no running replica is known to have every acknowledged write, so start ${silent.join(" or ")} on its disk, or ${latest?.term?.offer === undefined ? "restore the group" : "remove it and accept the loss of its last writes"}`,
    )
  const staying = without([...new Set([...roster.voters, ...inSync])], silent)
  // Readers of the log reject a roster with fewer voters than a quorum.
  const added = without(target, [...staying, ...silent]).slice(0, Math.max(0, mode.quorum - staying.length))
  const voters = [...staying, ...added]
  // A roster gives up replicas only after the last lease has ended, so an immediate one would have no effect.
  if (voters.length < mode.quorum || without(silent, lost).length > 0 || delay !== "long")
    return wait(`the partition has no primary, and its election may wait for ${silent.join(", ")}`)
  return reconfigure(view, voters, without([...roster.voters, ...roster.standbys], voters))
}

/** Only a voter can join the in-sync set, so the old voters stay until the new ones have joined it. */
function nextPrimaryStep(target: ReadonlyArray<ReplicaId>, view: MoveView): MoveStep {
  const { voters, standbys } = view.roster
  const [joining, leaving] = [without(target, voters), without(voters, target)]
  if (joining.length > 0) return reconfigure(view, [...voters, ...joining], without(standbys, joining))
  const primary = primaryOf(view)
  const inSync = view.progress.get(primary ?? "")?.term?.inSync ?? []
  const [behind, retiring] = [without(target, inSync), without(inSync, target)]
  if (leaving.length === 0 && view.progress.get(primary ?? "")?.keepsChildren === true)
    return wait(KEEPS_CHILDREN)
  if (leaving.length === 0)
    return retiring.length === 0
      ? reconfigure(view, voters, [])
      : wait(`the primary still needs the copy of ${retiring.join(", ")}`)
  if (behind.length > 0 && retiring.length > 0) return wait(`${behind.join(", ")} is not in sync`)
  const [successor] = target
  if (successor !== undefined && leaving.some((voter) => voter === primary))
    return { _tag: "HandOver", to: successor, why: `${primary} is still the primary` }
  return reconfigure(view, target, [...standbys, ...leaving])
}

/** Returns the replica that holds the lease, and has read the current roster. */
function primaryOf({ roster, progress }: MoveView): ReplicaId | undefined {
  return [...roster.voters, ...roster.standbys].find((replica) => {
    const { epoch, term } = progress.get(replica) ?? {}
    return epoch === roster.epoch && term?.leased === true
  })
}

function isWorking(answer: MoveProgress | undefined): boolean {
  return answer !== undefined && answer.obstacle === undefined
}

function whyUnfit(replica: ReplicaId, view: MoveView): string | undefined {
  const { roster, progress, earlier } = view
  const own = progress.get(replica)
  if (own === undefined) return `${replica} does not respond`
  if (own.obstacle !== undefined) return `${replica} ${own.obstacle}`
  if (own.epoch !== roster.epoch) return `${replica} has not read the latest roster`
  const lag =
    provenPositionOf(view, (voter) => (earlier.get(voter) ?? progress.get(voter))?.applied) - own.applied
  return lag > 0 ? `${replica} is ${lag} log entries behind` : undefined
}

/** Returns the highest position that a correct voter is known to report. */
function provenPositionOf(view: MoveView, positionOf: (voter: ReplicaId) => number | undefined): number {
  const positions = view.roster.voters.map((voter) => positionOf(voter) ?? 0)
  return positions.toSorted((a, b) => b - a)[witnessesOf(view) - 1] ?? 0
}

/** Returns how many voters must say the same, so that one of them is correct. */
function witnessesOf({ mode }: MoveView): number {
  return mode.traits.decides === "votes" ? mode.quorum : 1
}

function obstacleOf({
  halted,
  onProbation,
  term,
  waits,
  caughtUp,
  build,
}: ReplicaStatus): string | undefined {
  if (halted !== undefined) return `has halted: ${halted.detail}`
  // A backup that has rejoined serves normally, and keeps the flag.
  if (onProbation && term === undefined) return "is on probation"
  if (waits !== undefined) return `is waiting: ${waits}`
  if (!caughtUp) return "is copying the state"
  return build?.executes === false ? "does not execute the active build" : undefined
}

function reconfigure(
  { roster }: MoveView,
  voters: ReadonlyArray<ReplicaId>,
  standbys: ReadonlyArray<ReplicaId>,
): MoveStep {
  return { _tag: "Reconfigure", roster: { epoch: Epoch(roster.epoch + 1), voters, standbys } }
}

function wait(why: string): MoveStep {
  return { _tag: "Wait", why }
}

function without(all: ReadonlyArray<ReplicaId>, others: ReadonlyArray<ReplicaId>): ReadonlyArray<ReplicaId> {
  return all.filter((replica) => !others.includes(replica))
}
