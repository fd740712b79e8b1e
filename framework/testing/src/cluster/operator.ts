import {
  decodeEnvelope,
  Epoch,
  invariant,
  isSameMembership,
  rosterRejectionReason,
  OPERATOR_SOURCE,
  ReplicaId,
  type Roster,
  CORE_ENTRIES,
  unlessMalformed,
} from "@lockstep/core"
import { type ReplicationMode, awaitedReplicas } from "@lockstep/replication"
import type { SimulatedLog } from "./log.ts"
import type { SimulatedNetwork } from "./network.ts"
import type { Random } from "../scheduler/random.ts"
import type { SimulatedReplica } from "./replica.ts"
import type { EventSchedule } from "../scheduler/schedule.ts"

/** A scheduled roster change by a simulated operator. */
export interface MembershipChange {
  readonly kind: (typeof MEMBERSHIP_CHANGE_KINDS)[number]
  readonly atMs: number
  /** Index of the voter to remove. Undefined picks a random voter. */
  readonly target: number | undefined
  /**
   * Delay between the roster change and the time at which the new roster becomes visible to processes that do
   * not read the log, such as clients.
   */
  readonly copiedAfterMs: number
  /** If true, a second operator proposes a competing change at the same time. */
  readonly isContested: boolean
}

export const MEMBERSHIP_CHANGE_KINDS = ["replace", "add", "remove"] as const

/**
 * A replica that is at least this many entries behind the end of the log cannot become a voter, because it
 * may need some time to catch up.
 */
const BEHIND_ENTRIES_MAX = 20

/** The roster in the log's metadata, and the position of its entry. */
interface RosterCopy {
  readonly roster: Roster
  readonly rosterSince: number | undefined
  readonly earlierRosters: ReadonlyArray<{ readonly roster: Roster; readonly since: number | undefined }>
}

interface SimulatedOperatorOptions {
  readonly schedule: EventSchedule
  readonly network: SimulatedNetwork
  readonly log: SimulatedLog
  readonly random: Random
  readonly mode: ReplicationMode
  readonly genesis: Roster
  /** The share of reads of the metadata that return any earlier roster. */
  readonly staleRate: number
  readonly replicas: () => ReadonlyArray<SimulatedReplica>
  /**
   * Returns whether the replica with this index may become a voter. Returns false for a replica that the
   * simulation makes Byzantine.
   */
  readonly mayVote: (index: number) => boolean
  /**
   * Returns whether the replica with this index can be removed from the voters now without endangering the
   * group.
   */
  readonly mayLeave: (index: number) => boolean
}

/**
 * Simulates operators who change the roster by appending log entries. This class also maintains the copy of
 * the roster in the log's metadata. It updates that copy some time after each change.
 */
export class SimulatedOperator {
  /**
   * The copy of the roster that is stored in the log's metadata. Processes that do not read the log's entries
   * see only this copy, which may be out of date.
   */
  copy: Roster
  /**
   * Log position of the entry that introduced the roster held in the `copy` field. Undefined while `copy`
   * holds the initial roster, which has no log entry.
   */
  copySince: number | undefined
  /** The next roster, which a move writes to the metadata before its entry. The log may never take it. */
  announced: Roster | undefined
  /** The roster with which a split has begun the log, unless that is the genesis. */
  inherited: Roster | undefined
  /** Number of roster changes that took effect. */
  changes = 0
  /** All rosters sent to the log, including those still in flight. */
  readonly proposed: Array<Roster> = []
  readonly #options: SimulatedOperatorOptions
  readonly #earlierCopies: Array<RosterCopy> = []
  #entriesRead = 0
  #current: Roster
  #since: number | undefined
  #healed = false

  constructor(options: SimulatedOperatorOptions) {
    this.#options = options
    this.copy = this.#current = options.genesis
  }

  /**
   * Updates the copy of the roster in the log's metadata, and then proposes a new roster with `change`
   * applied. Proposes nothing if the new roster would have too few healthy voters for a quorum.
   */
  change(change: MembershipChange): void {
    const { random } = this.#options
    const current = this.#readLog()
    this.publishCopy()
    const wanted = [this.#nextRoster(change, current)]
    if (change.isContested) wanted.push(this.#nextRoster({ ...change, target: undefined }, current))
    for (const roster of random.shuffle(wanted)) if (roster !== undefined) this.#propose(roster, change)
  }

  /** Proposes a roster with exactly these voters, whatever their health. */
  proposeVoters(voters: ReadonlyArray<ReplicaId>, copiedAfterMs: number): void {
    this.#propose({ epoch: Epoch(this.#readLog().epoch + 1), voters, standbys: [] }, { copiedAfterMs })
  }

  /** The current roster according to the log. */
  get stated(): Roster {
    return this.#readLog()
  }

  /**
   * Called when the simulation stops injecting faults. Copies the current roster to the log's metadata. From
   * then on, every roster change is copied to the metadata without delay.
   */
  heal(): void {
    this.#healed = true
    this.publishCopy()
  }

  /**
   * Returns a forged log entry that replaces all voters with unknown replicas. The simulator appends the
   * entry as an ordinary client, to test that replicas accept roster changes only from operators.
   */
  forgeRosterEntry(): Buffer {
    const { epoch, voters } = this.#readLog()
    const unknownVoters = voters.map((voter) => ReplicaId(`not-${voter}`))
    return CORE_ENTRIES.encode("Reconfiguration", {
      roster: { epoch: Epoch(epoch + 1), voters: unknownVoters, standbys: [] },
    })
  }

  /** Reads the log's metadata from a server that may lag. */
  readCopy(): RosterCopy {
    const { random, staleRate } = this.#options
    const isStale = !this.#healed && this.#earlierCopies.length > 0 && random.chance(staleRate)
    return isStale ? random.pick(this.#earlierCopies) : this.#currentCopy
  }

  get #currentCopy(): RosterCopy {
    const earlierRosters = this.#earlierCopies
      .filter(({ roster }) => roster.epoch < this.copy.epoch)
      .map(({ roster, rosterSince }) => ({ roster, since: rosterSince }))
    return { roster: this.copy, rosterSince: this.copySince, earlierRosters }
  }

  /** Appends a roster at once, and leaves the metadata as it is. */
  append(roster: Roster): void {
    this.#options.log.append(
      OPERATOR_SOURCE,
      OPERATOR_SOURCE,
      CORE_ENTRIES.encode("Reconfiguration", { roster }),
    )
  }

  /** Whether the log has a later roster than its metadata, in an entry that is not truncated. */
  get canReadLaterRoster(): boolean {
    return this.#readLog().epoch > this.copy.epoch && !this.#isTruncated
  }

  /** Copies the log's roster to its metadata. */
  publishCopy(): void {
    this.#writeCopy(this.#readLog(), this.#since)
  }

  /** Writes a roster to the metadata whose position is unknown. */
  adopt(roster: Roster): void {
    invariant(isSameMembership(roster, this.#readLog()), "the operator adopts only the log's roster")
    this.#writeCopy(this.#current, undefined)
  }

  /** Gives a log that comes from a split its parent's roster, unless the metadata has a later one. */
  inherit(roster: Roster): void {
    if (roster.epoch > this.copy.epoch) this.#writeCopy((this.inherited = this.#current = roster), undefined)
  }

  get #isTruncated(): boolean {
    return (this.#since ?? 0) < this.#options.log.state("", false).firstSeq
  }

  #writeCopy(roster: Roster, since: number | undefined): void {
    this.#earlierCopies.push(this.#currentCopy)
    this.copy = roster
    this.copySince = since
    if (this.announced?.epoch === this.copy.epoch) this.announced = undefined
  }

  #propose(roster: Roster, { copiedAfterMs }: Pick<MembershipChange, "copiedAfterMs">): void {
    const { network, schedule } = this.#options
    this.proposed.push(roster)
    network.send(OPERATOR_SOURCE, "log", "roster", "connection", () => {
      this.append(roster)
      schedule.after(this.#healed ? 0 : copiedAfterMs, "the roster is copied", () => this.publishCopy())
    })
  }

  /**
   * Returns the roster after the change, or undefined if the change is impossible or `changeMembership` would
   * refuse it.
   */
  #nextRoster({ kind, target }: MembershipChange, current: Roster): Roster | undefined {
    const { random, mode, replicas } = this.#options
    const all = replicas()
    const voters = new Set(current.voters)
    const standbys = new Set(current.standbys)
    const leaving = target === undefined ? random.pick(current.voters) : all[target]?.replica
    const candidates = all.filter(
      ({ replica }, i) => !voters.has(replica) && this.#options.mayVote(i) && this.#isHealthy(replica),
    )
    if (kind !== "remove") {
      if (candidates.length === 0) return undefined
      const coming = random.pick(candidates).replica
      voters.add(coming)
      standbys.delete(coming)
    } else if (voters.size <= mode.replicas) return undefined
    if (kind !== "add" && leaving !== undefined && voters.delete(leaving)) {
      if (random.chance(0.5)) standbys.add(leaving)
      if (!this.#options.mayLeave(all.findIndex(({ replica }) => replica === leaving))) return undefined
    }
    const margin = [...voters].filter((voter) => this.#isHealthy(voter)).length - mode.quorum
    if (margin < 0) return undefined
    const statuses = all.flatMap(({ isUp, protocol }) =>
      isUp && protocol !== undefined ? [protocol.status] : [],
    )
    if (awaitedReplicas(statuses, current.voters).some((replica) => !voters.has(replica))) return undefined
    return { epoch: Epoch(current.epoch + 1), voters: [...voters], standbys: [...standbys] }
  }

  #isHealthy(name: ReplicaId): boolean {
    const { replicas, log } = this.#options
    const replica = replicas().find((other) => other.replica === name)
    const status = replica?.isUp === true ? replica.protocol?.status : undefined
    return (
      status !== undefined &&
      status.halted === undefined &&
      status.waits === undefined &&
      !status.onProbation &&
      status.applied >= (this.#since ?? 0) && // has applied the current roster
      status.applied > log.lastSeq - BEHIND_ENTRIES_MAX
    )
  }

  /** Reads the new log entries and returns the current roster. */
  #readLog(): Roster {
    const { log, mode } = this.#options
    const entries = log.entries()
    for (; this.#entriesRead < entries.length; this.#entriesRead++) {
      const entry = entries[this.#entriesRead]
      const next = entry && rosterIn(entry.payload)
      if (entry === undefined || next === undefined) continue
      // The operator takes the repetition of a truncated entry for the original.
      const isRepeated = next.epoch === this.#current.epoch && next.epoch === this.announced?.epoch
      if (isRepeated && entry.source === OPERATOR_SOURCE && this.#isTruncated) this.#since = entry.seq
      const stated = { source: entry.source, current: this.#current, quorum: mode.quorum }
      if (rosterRejectionReason(next, stated) !== undefined) continue
      this.#current = next
      this.#since = entry.seq
      this.changes++
    }
    return this.#current
  }
}

function rosterIn(payload: Uint8Array): Roster | undefined {
  const envelope = unlessMalformed(() => decodeEnvelope(payload))
  return envelope?._tag === "Reconfiguration" ? envelope.roster : undefined
}
