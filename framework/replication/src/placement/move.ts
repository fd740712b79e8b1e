import { Epoch, type ReplicaId, type Roster } from "@lockstep/core"
import type { ReplicationMode } from "../protocol/mode.ts"
import type { ReplicaStatus } from "../protocol/status.ts"
import type { TermStatus } from "../protocol/term.ts"

/** A replica's report to the operator on one of its partitions. A faulty replica can say anything. */
export interface MoveProgress {
  /** The latest epoch that the replica has both read in the log and recorded on its disk. */
  readonly epoch: number
  readonly applied: number
  /** The position of the latest checkpoint that enough voters have stored. */
  readonly durable: number
  /** The reason that the replica could not vote now, as the predicate of a sentence. */
  readonly obstacle?: string | undefined
  /** Whether the replica runs another build than the active one. */
  readonly hasOtherBuild?: boolean
  readonly term?: Pick<TermStatus, "inSync" | "leased"> | undefined
}

/** The operator's view of a partition. A move has no other state, so another operator can continue its move. */
export interface MoveView {
  readonly mode: Pick<ReplicationMode, "quorum" | "traits">
  /** The roster in the log, which the stream's metadata also has. */
  readonly roster: Roster
  /** A log position at which `roster` is in effect. */
  readonly since: number
  readonly progress: ReadonlyMap<string, MoveProgress>
  /** The answers of a moment before. A replica keeps up if it has reached the position that a quorum had then. */
  readonly earlier: ReadonlyMap<string, MoveProgress>
  /**
   * The replicas whose data the operator gives up if the election of a primary waits for them. Pass them only once in
   * a few seconds, because a roster has that effect only after the last lease has ended.
   */
  readonly lost?: ReadonlyArray<ReplicaId>
}

export type MoveStep =
  /** Append the roster, and copy it to the stream's metadata. */
  | { readonly _tag: "Reconfigure"; readonly roster: Roster }
  | { readonly _tag: "HandOver"; readonly to: ReplicaId; readonly why: string }
  /** Wait, and request a checkpoint if the wait is long. A new roster usually causes one by itself. */
  | { readonly _tag: "Checkpoint"; readonly why: string }
  | { readonly _tag: "Wait"; readonly why: string }
  | { readonly _tag: "Done" }

/**
 * Returns the next step that brings a partition to the voters `target`.
 *
 * 1. The new replicas become standbys, one at a time, and copy the state.
 * 2. Once they keep up, they become voters, and the old voters become standbys.
 * 3. Once the voters have stored the state, the standbys leave the roster, which makes them delete their files.
 */
export function nextMoveStep(target: ReadonlyArray<ReplicaId>, view: MoveView): MoveStep {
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
  // Loading a large state blocks a replica. Its other partitions mask one such replica, but not several.
  if (unlisted.length > 0) return reconfigure(view, voters, [...standbys, ...unlisted.slice(0, 1)])
  return hasPrimary ? nextPrimaryStep(target, view) : nextVotingStep(target, view)
}

/** Returns a replica's answer to the operator. `recordedEpoch` is the value that {@link hostingOf} gets. */
export function moveProgressOf(status: ReplicaStatus, recordedEpoch: number): MoveProgress {
  const { roster, applied, durable, term, build } = status
  return {
    epoch: Math.min(roster.epoch, recordedEpoch),
    applied,
    durable,
    obstacle: obstacleOf(status),
    hasOtherBuild: build?.executes === false,
    term: term && { inSync: term.inSync, leased: term.leased },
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
    return reconfigure(view, target, without([...voters, ...standbys], target))
  }
  // One of these voters is correct, so the log has the certificate.
  const witnesses = voters.filter((voter) => (progress.get(voter)?.durable ?? 0) >= since)
  if (witnesses.length >= mode.quorum) return reconfigure(view, voters, [])
  return { _tag: "Checkpoint", why: "too few voters have stored a checkpoint" }
}

/** An election can need every in-sync replica. A roster ends the wait for those that it does not name as voters. */
function nextElectionStep(target: ReadonlyArray<ReplicaId>, view: MoveView): MoveStep {
  const { mode, roster, progress, lost = [] } = view
  const [latest] = [...progress.values()].toSorted((a, b) => b.applied - a.applied)
  const inSync = latest?.epoch === roster.epoch ? (latest.term?.inSync ?? []) : []
  const silent = inSync.filter((replica) => progress.get(replica)?.term === undefined)
  if (silent.length === 0) return wait("the partition has no primary")
  if (silent.length === inSync.length)
    return wait(
      `no running replica is known to have every acknowledged write, so start ${silent.join(" or ")} on its disk, or restore a backup`,
    )
  const staying = without([...new Set([...roster.voters, ...inSync])], silent)
  // Readers of the log reject a roster with fewer voters than a quorum.
  const added = without(target, [...staying, ...silent]).slice(0, Math.max(0, mode.quorum - staying.length))
  const voters = [...staying, ...added]
  if (voters.length < mode.quorum || without(silent, lost).length > 0)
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

function whyUnfit(replica: ReplicaId, { mode, roster, progress, earlier }: MoveView): string | undefined {
  const own = progress.get(replica)
  if (own === undefined) return `${replica} does not respond`
  if (own.obstacle !== undefined) return `${replica} ${own.obstacle}`
  if (own.epoch !== roster.epoch) return `${replica} has not read the latest roster`
  const positions = roster.voters.map((voter) => (earlier.get(voter) ?? progress.get(voter))?.applied ?? 0)
  const lag = (positions.toSorted((a, b) => b - a)[mode.quorum - 1] ?? 0) - own.applied
  return lag > 0 ? `${replica} is ${lag} log entries behind` : undefined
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
