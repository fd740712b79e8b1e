import { setTimeout as sleep } from "node:timers/promises"
import type { Partition, ReplicaId, Roster } from "@lockstep/core"
import type { Connection, LogRef } from "@lockstep/nats"
import type { RebalanceReport, RebalanceRules } from "@lockstep/replication"
import {
  allPeersSubject,
  isPeerSubjectOf,
  PEER_REPORT_TIMEOUT_MS,
  senderOfPeerSubject,
} from "@lockstep/runtime"

/**
 * The data cannot pass to the requested voters now, because replicas are missing or the previous change is
 * incomplete.
 *
 * Effect: Nothing was changed.
 *
 * Remedy: Start the replicas in `missing` (new ones as standbys), let them catch up, then call
 * `changeMembership()` again.
 */
export class MoveRefused extends Error {
  readonly _tag = "MoveRefused"
  override readonly name = "MoveRefused"
  /** The partition whose actors cannot be moved. */
  readonly partition: Partition
  /** The replicas that were unreachable or not ready. */
  readonly missing: ReadonlyArray<ReplicaId>

  constructor(partition: Partition, obstacles: Obstacles) {
    super(
      `Membership was not changed. In partition ${partition}, ${describeObstacles(obstacles)}. Start any of these replicas that is not running. Start a new replica with \`standby: true\`, and a replica that lost its disk with an empty dataDir. Wait for the replicas to catch up, then retry.`,
    )
    this.partition = partition
    this.missing = [...obstacles.keys()]
  }
}

/**
 * Actors were still moving to their new owners at the deadline.
 *
 * Effect: The new roster is in effect, and calls continue.
 *
 * Remedy: Keep the removed replicas running. Start the missing voters, then repeat the same
 * `changeMembership()` call to keep waiting.
 */
export class MoveUnfinished extends Error {
  readonly _tag = "MoveUnfinished"
  override readonly name = "MoveUnfinished"
  /** The partition whose actors are still moving. */
  readonly partition: Partition
  /** The replicas that had not finished by the deadline. */
  readonly missing: ReadonlyArray<ReplicaId>

  constructor(partition: Partition, obstacles: Obstacles) {
    super(
      `Membership was changed, but actors are still being transferred between replicas. In partition ${partition}, ${describeObstacles(obstacles)}. Do not stop any replica yet. Start any voting replica that is down. Then request the same membership change again, which resumes waiting for the transfer.`,
    )
    this.partition = partition
    this.missing = [...obstacles.keys()]
  }
}

/** The replicas that block progress, each with the reason. */
type Obstacles = ReadonlyMap<ReplicaId, string>

/** A replica that sends no report for this long counts as unreachable. */
const SILENCE_TIMEOUT_MS = 3000
const POLL_MS = 20
const NOT_RESPONDING = "is not responding"

/**
 * Lets an operator's membership change follow the progress of one `leaderless` partition, while actors move
 * to their new replicas. Subscribes to the replicas' progress reports until the connection closes.
 */
export class RebalanceMonitor {
  readonly #partition: Partition
  readonly #moves: RebalanceRules
  readonly #reports = new Map<string, { readonly report: RebalanceReport; readonly atMs: number }>()
  /**
   * Time spent listening for reports. Excludes long pauses of this process, so they do not make replicas look
   * unreachable.
   */
  #listenedMs = 0

  constructor(connection: Connection, { group, partition }: LogRef, moves: RebalanceRules) {
    this.#partition = partition
    this.#moves = moves
    connection.subscribe(allPeersSubject(group, "*"), (subject, bytes) => {
      const report = isPeerSubjectOf(subject, partition) ? moves.reportIn(bytes) : undefined
      if (report !== undefined)
        this.#reports.set(senderOfPeerSubject(subject), { report, atMs: this.#listenedMs })
    })
  }

  /**
   * Checks that a rebalance of actors onto `voters` can begin, and rejects with MoveRefused if not. Every new
   * voter must have caught up, and the previous rebalance must be complete. Rebalances cannot overlap,
   * because a roster records only the one membership that preceded it.
   */
  async checkCanBegin(current: Roster, voters: ReadonlyArray<ReplicaId>): Promise<void> {
    const obstacles = await this.#waitUntilClear(PEER_REPORT_TIMEOUT_MS, () => {
      const found = this.#votersMissingActors(current, voters)
      for (const replica of voters.filter((voter) => !current.voters.includes(voter))) {
        const report = this.#reportOf(replica)
        if (report?.isReady !== true)
          found.set(replica, report === undefined ? NOT_RESPONDING : "is still catching up")
      }
      return found
    })
    if (obstacles.size > 0) throw new MoveRefused(this.#partition, obstacles)
  }

  /** Resolves when the removed replicas can be stopped. Rejects with MoveUnfinished at the deadline. */
  async waitUntilComplete(roster: Roster, deadlineMs: number): Promise<void> {
    const { epoch, voters, previous = [] } = roster
    const obstacles = await this.#waitUntilClear(deadlineMs, () => {
      const found = this.#votersMissingActors(roster)
      for (const replica of previous.filter((voter) => !voters.includes(voter) && !this.#isSilent(voter))) {
        const report = this.#reportOf(replica)
        if (report === undefined) found.set(replica, NOT_RESPONDING)
        else if (report.roster.epoch !== epoch)
          found.set(
            replica,
            `has not yet applied the membership change (it still uses the member list of epoch ${report.roster.epoch})`,
          )
        else if (report.foreign > 0)
          found.set(replica, `still has ${report.foreign} actors to transfer to other replicas`)
      }
      // An actor must reach all its new owners, so any unreachable voter blocks the transfer.
      if (found.size > 0) for (const voter of voters.filter(this.#isSilent)) found.set(voter, NOT_RESPONDING)
      return found
    })
    if (obstacles.size > 0) throw new MoveUnfinished(this.#partition, obstacles)
  }

  /**
   * Returns the voters that have not confirmed that they store all actors assigned to them, with a reason for
   * each voter. If the replication mode tolerates the current number of unreachable voters, the result omits
   * those voters. Otherwise the result includes them all.
   */
  #votersMissingActors({ epoch, voters }: Roster, next = voters): Map<ReplicaId, string> {
    const silent = voters.filter(this.#isSilent)
    const staying = silent.filter((voter) => next.includes(voter))
    const { silentMax, silentWithRemovedMax } = this.#moves
    const excused = staying.length <= silentMax && silent.length <= silentWithRemovedMax ? silent : []
    const found = new Map<ReplicaId, string>()
    for (const replica of voters.filter((voter) => !excused.includes(voter))) {
      const report = this.#reportOf(replica)
      if (report === undefined) found.set(replica, NOT_RESPONDING)
      else if (report.roster.epoch !== epoch)
        found.set(
          replica,
          `has not yet applied the membership change (it still uses the member list of epoch ${report.roster.epoch})`,
        )
      else if (!report.isFilled || !report.isReady)
        found.set(
          replica,
          `is still copying, from other replicas, the actors that it must store under the new member list (epoch ${epoch})`,
        )
    }
    return found
  }

  /**
   * Polls `findObstacles` until no replica blocks progress, for at most `ms` milliseconds. Returns the
   * replicas that still block progress.
   */
  async #waitUntilClear(ms: number, findObstacles: () => Obstacles): Promise<Obstacles> {
    for (const untilMs = this.#listenedMs + ms; ;) {
      const obstacles = findObstacles()
      if (obstacles.size === 0 || this.#listenedMs >= untilMs) return obstacles
      const sinceMs = performance.now()
      await sleep(POLL_MS)
      this.#listenedMs += Math.min(performance.now() - sinceMs, SILENCE_TIMEOUT_MS / 4)
    }
  }

  #reportOf(replica: ReplicaId): RebalanceReport | undefined {
    return this.#isSilent(replica) ? undefined : this.#reports.get(replica)?.report
  }

  readonly #isSilent = (replica: ReplicaId): boolean =>
    this.#listenedMs >= (this.#reports.get(replica)?.atMs ?? 0) + SILENCE_TIMEOUT_MS
}

function describeObstacles(obstacles: Obstacles): string {
  return [...obstacles].map(([replica, why]) => `${replica} ${why}`).join(", ")
}
