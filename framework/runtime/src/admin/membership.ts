import { setTimeout as sleep } from "node:timers/promises"
import {
  Epoch,
  GroupName,
  isSameMembership,
  Partition,
  type PeerReport,
  type ReplicaId,
  type Roster,
} from "@lockstep/core"
import {
  checkKey,
  type Connection,
  type ConnectionOptions,
  copyRoster,
  describeGroup,
  type GroupDescriptor,
  type Log,
  LogUnavailable,
  openConnection,
  readRoster,
  statedRoster,
  stateRoster,
  streamName,
  streamState,
} from "@lockstep/nats"
import type { Moves, ReplicationMode } from "@lockstep/replication"
import { replicaIds } from "./create.ts"
import { Move } from "./move.ts"
import { onReports, REPORTS_MS } from "../transport/reports.ts"
import { SiteChange } from "./site-change.ts"

/** Who is to vote in a group from now on, and who is to follow. */
export interface ChangeMembershipOptions extends Omit<ConnectionOptions, "name"> {
  /** Default: `"main"`. */
  readonly group?: string
  /**
   * The mode of the classes that the group hosts: it says how many voters a decision needs. Where they have several, the one that
   * needs most equal votes: replicas judge a roster by that.
   */
  readonly mode: ReplicationMode
  /** All replicas that are to vote, those included that do so already. */
  readonly voters: ReadonlyArray<string>
  /** All replicas that are to follow without a vote. Default: none. */
  readonly standbys?: ReadonlyArray<string>
  /** With `leaderless` and `multiMaster`: how long to wait for actors to move, milliseconds. They go on moving after that. Default: 120 000. */
  readonly deadlineMs?: number
}

/** A replica that is not fit to vote now. */
export interface UnfitReplica {
  readonly replica: ReplicaId
  /** How far it has executed; undefined where nothing was heard of it. */
  readonly applied: number | undefined
  /** It was wrong, and is not believed again yet. */
  readonly onProbation: boolean
}

/** With these voters the group could not answer, or would stop at the next fault for want of one that is not there yet. Nothing was changed. */
export class MarginTooSmall extends Error {
  readonly _tag = "MarginTooSmall"
  override readonly name = "MarginTooSmall"
  readonly partition: Partition
  /** Voters that are up, caught up and believed, beyond those that a decision needs. */
  readonly margin: number
  /** Wanted voters that are not up, are behind, or are on probation. */
  readonly unfit: ReadonlyArray<UnfitReplica>

  constructor(found: {
    readonly partition: Partition
    readonly lastSeq: number
    readonly margin: number
    readonly unfit: ReadonlyArray<UnfitReplica>
  }) {
    const { partition, lastSeq, margin, unfit } = found
    const who = unfit.map(({ replica, applied, onProbation }) => {
      if (applied === undefined) return `${replica} is not heard of`
      if (!onProbation) return `${replica} has executed ${applied} of ${lastSeq}`
      return `${replica} was wrong, and its votes do not count until the others attest a checkpoint that it has, too`
    })
    const why =
      margin < 0
        ? `of the voters that were asked for, ${-margin} too few are fit to decide anything`
        : "a replica that gets a vote must be fit to use it"
    super(
      `the membership was left as it was, because in partition ${partition} ${why}: ${who.join(", ")}. Start what is missing, as a standby where it is new, let it catch up, and say it again`,
    )
    this.partition = partition
    this.margin = margin
    this.unfit = unfit
  }
}

/** Another operator was quicker, and wanted something else. What was asked for here was not done. */
export class MembershipConflict extends Error {
  readonly _tag = "MembershipConflict"
  override readonly name = "MembershipConflict"
  readonly partition: Partition
  /** What the other one made of it. */
  readonly roster: Roster

  constructor(partition: Partition, roster: Roster) {
    const { epoch, voters, standbys } = roster
    super(
      `another operator changed partition ${partition} at the same time: in epoch ${epoch} ${voters.join(", ")} vote, and ${standbys.join(", ") || "nobody"} stands by. Look at it, and say again what you want`,
    )
    this.partition = partition
    this.roster = roster
  }
}

/**
 * Says who votes in a group from now on, and who follows: the whole of it, whatever it was. A replica that is left out is fenced:
 * what it says counts no longer. Does nothing where all is so already, and completes what was begun and not finished.
 *
 * It listens for some seconds to what the replicas tell each other. A replica that is to vote and did not before must be up,
 * caught up and not on probation, and so must as many of all voters as a decision needs. Start a new replica with `standby: true` beforehand.
 *
 * With `leaderless`, actors move to their new owners while calls go on. It needs n voters, the move before complete, and at most n − w of the present voters
 * silent; otherwise it rejects with MoveRefused. It resolves when the replicas that were left out may be stopped, or rejects with MoveUnfinished: say it again.
 *
 * With `multiMaster`, the voters are the sites. All that stay or join must be up; one that is left out
 * may be lost. It rejects as with `leaderless`, and also asks on `status.<group>` and listens below that.
 *
 * An operator does this, with permissions that neither replicas nor callers have: to publish on `cmd.<group>.*.operator`,
 * `$JS.API.STREAM.NAMES`, and `$JS.API.STREAM.INFO.*`, `$JS.API.STREAM.MSG.GET.*` and `$JS.API.STREAM.UPDATE.*` of the group's
 * streams; to subscribe to `peer.<group>.>` and `_INBOX.>`.
 *
 * Rejects with MarginTooSmall (nothing was changed), MembershipConflict, LogUnavailable, ServerTooOld, UnknownGroup or
 * UnsafeSetting, and with TypeError for names that no group could have. After LogUnavailable some partitions may be changed and
 * others not: say it again.
 */
export async function changeMembership(options: ChangeMembershipOptions): Promise<GroupDescriptor> {
  const group = GroupName(options.group ?? "main")
  const wanted = wantedRoster(options)
  const { mode, deadlineMs = MOVE_MS } = options
  if (!(deadlineMs >= 0)) throw new TypeError(`deadlineMs is ${deadlineMs}, and must be a number from 0`)
  const connection = await openConnection({ ...options, name: "lockstep-change-membership" })
  try {
    const descriptor = await describeGroup(connection, group)
    checkKey(connection.key, descriptor, "operator")
    const { rosters } = descriptor
    const logs = rosters.map((_, index) => ({ group, partition: Partition(index) }))
    if (mode.uses.includes("log")) await changeVotes(connection, logs, { wanted, mode, rosters })
    else if (mode.moves === undefined) await changeSites(connection, descriptor, { wanted, mode, deadlineMs })
    else await moveActors(connection, logs, { wanted, mode, moves: mode.moves, deadlineMs })
    return await describeGroup(connection, group)
  } finally {
    await connection.close()
  }
}

type Membership = Omit<Roster, "epoch">

const LOOK_AGAIN_MS = 20
const SAY_AGAIN = "Do that, and say it again."
/** How often an entry that the log did not confirm is stated again. */
const ATTEMPTS = 5
/** Longer than replicas wait for one that was removed, and is silent. */
const MOVE_MS = 120_000

/** What an operator asks of each partition. */
interface Change {
  readonly wanted: Membership
  readonly mode: ReplicationMode
}

/** Where every replica has all actors. */
async function changeVotes(
  connection: Connection,
  logs: ReadonlyArray<Log>,
  { wanted, mode, rosters }: Change & Pick<GroupDescriptor, "rosters">,
): Promise<void> {
  const { quorum } = mode
  const known = await Promise.all(
    logs.map(async (log, index) => {
      const copy = rosters[index] as Roster // one for each partition
      const said = await listen(connection, log, wanted.voters)
      const { roster } = await statedRoster(connection, log, copy, quorum)
      const current = latest(roster, forgotten(said.heard, wanted.voters, quorum))
      if (!isSameMembership(wanted, current)) checkMargin(log, said, { current, wanted, quorum })
      return current
    }),
  )
  for (const [index, log] of logs.entries())
    await change(connection, log, { wanted, known: known[index] as Roster, mode }) // one for each partition
}

/** Where every replica has all actors, and reads no log. */
async function changeSites(
  connection: Connection,
  { group, rosters }: GroupDescriptor,
  { wanted, mode, deadlineMs }: Change & { readonly deadlineMs: number },
): Promise<void> {
  const sites = new SiteChange(connection, group)
  const logs = rosters.map((known, index) => ({ group, partition: Partition(index), known }))
  for (const { partition, known } of logs)
    if (!isSameMembership(wanted, known)) await sites.mayBegin(partition, known, wanted.voters)
  for (const { known, ...log } of logs) await change(connection, log, { wanted, known, mode })
  for (const log of logs) await sites.ended(log.partition, await readRoster(connection, log), deadlineMs)
}

/** Where each has some of them. */
async function moveActors(
  connection: Connection,
  logs: ReadonlyArray<Log>,
  { wanted, mode, moves, deadlineMs }: Change & { readonly moves: Moves; readonly deadlineMs: number },
): Promise<void> {
  const checked = await Promise.all(
    logs.map(async (log) => {
      const move = new Move(connection, log, moves)
      // these replicas follow the copy: what was stated and never copied has not begun
      const known = await copyUntilCurrent(connection, log, await readRoster(connection, log), mode)
      if (!isSameMembership(wanted, known)) await move.mayBegin(known, wanted.voters)
      return { log, move, known }
    }),
  )
  for (const { log, known } of checked) await change(connection, log, { wanted, known, mode })
  const moving = await Promise.all(
    checked.map(async ({ log, move }) => ({ move, roster: await readRoster(connection, log) })),
  )
  await Promise.all(moving.map(({ move, roster }) => move.ended(roster, deadlineMs)))
}

function wantedRoster(options: ChangeMembershipOptions): Membership {
  const { voters, standbys = [], mode } = options
  const names = replicaIds([...voters, ...standbys])
  if (mode.moves !== undefined && voters.length < mode.replicas)
    throw new TypeError(`${voters.length} voters are too few where each actor lives on ${mode.replicas}`)
  checkVoters(voters, mode.quorum)
  return { voters: names.slice(0, voters.length), standbys: names.slice(voters.length) }
}

/** Throws TypeError. */
function checkVoters(voters: ReadonlyArray<string>, needed: number): void {
  if (voters.length < needed)
    throw new TypeError(
      `${voters.length} voters cannot decide anything where ${needed} equal votes are needed`,
    )
}

/**
 * The roster that so many replicas follow that one of them is surely right, as far as they tell: its epoch. It may have been stated and never copied, and
 * the log be truncated behind it: then nobody can say any more who is in it, and the next one must follow it all the same.
 */
function forgotten(heard: Heard["heard"], replicas: ReadonlyArray<ReplicaId>, quorum: number): Roster {
  const epochs = replicas.map((replica) => heard.get(replica)?.epoch ?? 0).toSorted((a, b) => b - a)
  return { epoch: Epoch(Math.max(1, epochs[quorum - 1] ?? 0)), voters: [], standbys: [] }
}

function latest(roster: Roster, other: Roster): Roster {
  return other.epoch > roster.epoch ? other : roster
}

/** What replicas say of themselves, and where the log ended then. */
interface Heard {
  readonly heard: ReadonlyMap<ReplicaId, PeerReport>
  readonly lastSeq: number
}

/** Throws MarginTooSmall, and TypeError where the replicas would not follow the roster. */
function checkMargin(
  log: Log,
  { heard, lastSeq }: Heard,
  asked: { readonly current: Roster; readonly wanted: Membership; readonly quorum: number },
): void {
  const { current, wanted, quorum } = asked
  // the replicas judge by the modes that they were started with: what they do not follow must not be copied, or no client counts their votes any more
  const said = wanted.voters.flatMap((voter) => heard.get(voter)?.votersMin ?? []).toSorted((a, b) => a - b)
  checkVoters(wanted.voters, said[Math.floor((said.length - 1) / 2)] ?? quorum)
  const unfit = wanted.voters
    .filter((voter) => !isFit(heard.get(voter), lastSeq))
    .map((replica) => {
      const { seq, onProbation = false } = heard.get(replica) ?? {}
      return { replica, applied: seq, onProbation }
    })
  const margin = wanted.voters.length - unfit.length - quorum
  if (margin < 0 || unfit.some(({ replica }) => !current.voters.includes(replica)))
    throw new MarginTooSmall({ partition: log.partition, lastSeq, margin, unfit })
}

/** What these replicas say of themselves; until all have got to where the log is now and are believed, or for some seconds. */
async function listen(connection: Connection, log: Log, replicas: ReadonlyArray<ReplicaId>): Promise<Heard> {
  const heard = new Map<ReplicaId, PeerReport>()
  const stop = onReports(connection, log, (report) => void heard.set(report.replica, report))
  try {
    const { lastSeq } = await streamState(connection, streamName(log.group, log.partition))
    const deadlineMs = performance.now() + REPORTS_MS
    const areFit = (): boolean => replicas.every((replica) => isFit(heard.get(replica), lastSeq))
    while (performance.now() < deadlineMs && !areFit()) await sleep(LOOK_AGAIN_MS)
    return { heard, lastSeq }
  } finally {
    stop()
  }
}

/** Whether its vote would be worth something now. */
function isFit(report: PeerReport | undefined, lastSeq: number): boolean {
  return report !== undefined && report.seq >= lastSeq && !report.onProbation
}

/** States the roster in the log, unless it is stated there, and then copies it beside the log. */
async function change(
  connection: Connection,
  log: Log,
  asked: Change & { readonly known: Roster },
): Promise<void> {
  const { wanted, known, mode } = asked
  const { quorum } = mode
  const copy = latest(await readRoster(connection, log), known)
  let { roster: current } = await statedRoster(connection, log, copy, quorum)
  // a move may only follow the one that was seen to be complete
  if (mode.moves !== undefined && current.epoch > known.epoch && !isSameMembership(wanted, current))
    throw new MembershipConflict(log.partition, current)
  const before = current
  for (let left = ATTEMPTS; left > 0 && !isSameMembership(wanted, current); left--) {
    // an entry that comes twice takes effect once
    const result = await stateRoster(connection, log, nextRoster(before, wanted))
    if (result._tag === "Refused")
      throw new LogUnavailable(connection.nats.getServer(), result.detail, SAY_AGAIN)
    current = (await statedRoster(connection, log, current, quorum)).roster
    if (current.epoch > before.epoch) break
  }
  // also what another operator has stated: whoever finds it unfinished finishes it
  if (current.voters.length > 0) await copyUntilCurrent(connection, log, current, mode)
  if (current.epoch === before.epoch && !isSameMembership(wanted, current))
    throw new LogUnavailable(connection.nats.getServer(), "the log did not confirm the entry")
  if (!isSameMembership(wanted, current)) throw new MembershipConflict(log.partition, current)
}

function nextRoster(current: Roster, wanted: Membership): Roster {
  return { epoch: Epoch(current.epoch + 1), ...wanted }
}

/** Two operators may copy at once, and the older copy come last: so each looks again after it has written. */
async function copyUntilCurrent(
  connection: Connection,
  log: Log,
  known: Roster,
  { quorum, moves }: ReplicationMode,
): Promise<Roster> {
  for (;;) {
    const copy = await readRoster(connection, log)
    const found = await statedRoster(connection, log, copy, quorum)
    const stated: typeof found =
      known.epoch > found.roster.epoch ? { roster: known, since: undefined } : found
    if (stated.roster.epoch === copy.epoch) return copy
    const previous = moves && stated.before?.voters
    await copyRoster(connection, log, {
      ...stated,
      roster: { ...stated.roster, ...(previous && { previous }) },
    })
  }
}
