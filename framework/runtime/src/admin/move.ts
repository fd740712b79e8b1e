import { setTimeout as sleep } from "node:timers/promises"
import type { Partition, ReplicaId, Roster } from "@lockstep/core"
import type { Connection, Log } from "@lockstep/nats"
import type { MoveReport, Moves } from "@lockstep/replication"
import { REPORTS_MS } from "../transport/reports.ts"
import { peer, peersSubject } from "../transport/subjects.ts"

/** Actors cannot move to these voters now: replicas are missing, or the move before is not complete. Nothing was changed. */
export class MoveRefused extends Error {
  readonly _tag = "MoveRefused"
  override readonly name = "MoveRefused"
  readonly partition: Partition
  /** Who was waited for. */
  readonly missing: ReadonlyArray<ReplicaId>

  constructor(partition: Partition, obstacles: Obstacles) {
    super(
      `the membership was left as it was, because in partition ${partition} ${textOf(obstacles)}. Start what is missing (as a standby where it is new, with an empty folder where its disk is lost), let it catch up, and say it again`,
    )
    this.partition = partition
    this.missing = [...obstacles.keys()]
  }
}

/** The new roster counts, and actors are still on their way to their new owners. Calls go on; the replicas that were removed must keep running. */
export class MoveUnfinished extends Error {
  readonly _tag = "MoveUnfinished"
  override readonly name = "MoveUnfinished"
  readonly partition: Partition
  /** Who was waited for. */
  readonly missing: ReadonlyArray<ReplicaId>

  constructor(partition: Partition, obstacles: Obstacles) {
    super(
      `the membership was changed, and actors are still moving: in partition ${partition} ${textOf(obstacles)}. Stop no replica yet, start the voters that are missing, and say it again`,
    )
    this.partition = partition
    this.missing = [...obstacles.keys()]
  }
}

/** Why each of these replicas is waited for. */
type Obstacles = ReadonlyMap<ReplicaId, string>

/** Who has said nothing for so long is silent, milliseconds. */
const SILENT_MS = 3000
const LOOK_AGAIN_MS = 20
const UNHEARD = "is not heard of"

/** An operator's view of a partition whose actors move with the roster. It listens as long as the connection is open. */
export class Move {
  readonly #partition: Partition
  readonly #moves: Moves
  readonly #heard = new Map<string, { readonly report: MoveReport; readonly atMs: number }>()
  /** An operator who was paused has not listened meanwhile. */
  #listenedMs = 0

  constructor(connection: Connection, { group, partition }: Log, moves: Moves) {
    this.#partition = partition
    this.#moves = moves
    connection.subscribe(peersSubject(group, partition), (subject, bytes) => {
      const report = moves.reportIn(bytes)
      if (report !== undefined) this.#heard.set(peer(subject), { report, atMs: this.#listenedMs })
    })
  }

  /** A roster remembers one epoch before it, so the last move must be complete. Rejects with MoveRefused. */
  async mayBegin(current: Roster, voters: ReadonlyArray<ReplicaId>): Promise<void> {
    const obstacles = await this.#outwait(REPORTS_MS, () => {
      const found = this.#unfilled(current, voters)
      for (const replica of voters.filter((voter) => !current.voters.includes(voter))) {
        const report = this.#reportOf(replica)
        if (report?.isReady !== true) found.set(replica, report === undefined ? UNHEARD : "is catching up")
      }
      return found
    })
    if (obstacles.size > 0) throw new MoveRefused(this.#partition, obstacles)
  }

  /** Resolves when those who were removed may be stopped. Rejects with MoveUnfinished. */
  async ended(roster: Roster, deadlineMs: number): Promise<void> {
    const { epoch, voters, previous = [] } = roster
    const obstacles = await this.#outwait(deadlineMs, () => {
      const found = this.#unfilled(roster)
      for (const replica of previous.filter((voter) => !voters.includes(voter) && !this.#isSilent(voter))) {
        const report = this.#reportOf(replica)
        if (report === undefined) found.set(replica, UNHEARD)
        else if (report.roster.epoch !== epoch) found.set(replica, `follows epoch ${report.roster.epoch}`)
        else if (report.foreign > 0) found.set(replica, `has yet to hand over ${report.foreign} actors`)
      }
      // an actor is handed over to all its owners
      if (found.size > 0) for (const voter of voters.filter(this.#isSilent)) found.set(voter, UNHEARD)
      return found
    })
    if (obstacles.size > 0) throw new MoveUnfinished(this.#partition, obstacles)
  }

  /** The voters that are not known to hold their actors, but for as many silent ones as may be. */
  #unfilled({ epoch, voters }: Roster, next = voters): Map<ReplicaId, string> {
    const silent = voters.filter(this.#isSilent)
    const staying = silent.filter((voter) => next.includes(voter))
    const { silentMax, silentWithRemovedMax } = this.#moves
    const excused = staying.length <= silentMax && silent.length <= silentWithRemovedMax ? silent : []
    const found = new Map<ReplicaId, string>()
    for (const replica of voters.filter((voter) => !excused.includes(voter))) {
      const report = this.#reportOf(replica)
      if (report === undefined) found.set(replica, UNHEARD)
      else if (report.roster.epoch !== epoch) found.set(replica, `follows epoch ${report.roster.epoch}`)
      else if (!report.isFilled || !report.isReady)
        found.set(replica, `is fetching its actors of epoch ${epoch}`)
    }
    return found
  }

  /** What is still in the way after so long. */
  async #outwait(ms: number, look: () => Obstacles): Promise<Obstacles> {
    for (const untilMs = this.#listenedMs + ms; ;) {
      const obstacles = look()
      if (obstacles.size === 0 || this.#listenedMs >= untilMs) return obstacles
      const sinceMs = performance.now()
      await sleep(LOOK_AGAIN_MS)
      this.#listenedMs += Math.min(performance.now() - sinceMs, SILENT_MS / 4)
    }
  }

  #reportOf(replica: ReplicaId): MoveReport | undefined {
    return this.#isSilent(replica) ? undefined : this.#heard.get(replica)?.report
  }

  readonly #isSilent = (replica: ReplicaId): boolean =>
    this.#listenedMs >= (this.#heard.get(replica)?.atMs ?? 0) + SILENT_MS
}

function textOf(obstacles: Obstacles): string {
  return [...obstacles].map(([replica, why]) => `${replica} ${why}`).join(", ")
}
