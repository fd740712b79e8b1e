import { Epoch, isSameMembership, type Partition, type Roster } from "@lockstep/core"
import {
  appendRosterChange,
  type Connection,
  type LogRef,
  LogUnavailable,
  readCurrentRosterFromLog,
  readRosterFromStreamMetadata,
  writeRosterToStreamMetadata,
} from "@lockstep/nats"
import type { ReplicationMode } from "@lockstep/replication"

/**
 * Another operator changed the membership concurrently, to a different roster.
 *
 * Effect: The requested change was not applied to this partition.
 *
 * Remedy: Review `roster`, then call `changeMembership()` again if needed.
 */
export class MembershipConflict extends Error {
  readonly _tag = "MembershipConflict"
  override readonly name = "MembershipConflict"
  /** The partition with the conflict. */
  readonly partition: Partition
  /** The roster that the other operator set. */
  readonly roster: Roster

  constructor(partition: Partition, roster: Roster) {
    const { epoch, voters, standbys } = roster
    super(
      `Another operator changed the membership of partition ${partition} concurrently, so your change was not applied to that partition. The voters are now ${voters.join(", ")} (standbys: ${standbys.join(", ") || "none"}; membership epoch ${epoch}). Retry if you still need your change.`,
    )
    this.partition = partition
    this.roster = roster
  }
}

export type Membership = Omit<Roster, "epoch">

/** The change that is applied to every partition. */
export interface MembershipChange {
  readonly wanted: Membership
  readonly mode: ReplicationMode
}

const MAYBE_RECORDED = "The membership change may or may not have been recorded."
const RETRY_ADVICE =
  "Check that the NATS servers are running and accept writes from this user, then retry the membership change."
/**
 * Maximum number of attempts to append a membership change to the log. An attempt is repeated if the entry
 * does not appear in the log.
 */
const APPEND_ATTEMPTS_MAX = 5

/**
 * Appends the requested roster to the log, unless the log already has that roster and `isRepeated` is not set.
 * Then copies the roster to the NATS stream's metadata.
 */
export async function commitRoster(
  connection: Connection,
  log: LogRef,
  asked: MembershipChange & { readonly known: Roster; readonly isRepeated?: boolean },
): Promise<void> {
  const { wanted, known, mode, isRepeated = false } = asked
  const { quorum } = mode
  const isWanted = (roster: Roster): boolean =>
    isSameMembership(wanted, roster) && (!isRepeated || roster.epoch > known.epoch)
  const copy = newerRoster(await readRosterFromStreamMetadata(connection, log), known)
  let { roster: current } = await readCurrentRosterFromLog(connection, log, copy, quorum)
  // A rebalance may only start from the roster whose own rebalance was verified as complete.
  if (mode.moves !== undefined && current.epoch > known.epoch && !isWanted(current))
    throw new MembershipConflict(log.partition, current)
  const before = current
  for (let left = APPEND_ATTEMPTS_MAX; left > 0 && !isWanted(current); left--) {
    // Retrying is safe: a duplicate entry takes effect only once.
    const result = await appendRosterChange(connection, log, nextRoster(before, wanted))
    if (result._tag === "Refused")
      throw new LogUnavailable(connection.nats.getServer(), result.detail, RETRY_ADVICE, MAYBE_RECORDED)
    current = (await readCurrentRosterFromLog(connection, log, current, quorum)).roster
    if (current.epoch > before.epoch) break
  }
  // Also copies another operator's roster: any operator completes an interrupted change.
  if (current.voters.length > 0) await copyUntilCurrent(connection, log, current, mode)
  if (current.epoch === before.epoch && !isWanted(current))
    throw new LogUnavailable(
      connection.nats.getServer(),
      "NATS did not confirm that the membership change was written to the log",
      RETRY_ADVICE,
      MAYBE_RECORDED,
    )
  if (!isWanted(current)) throw new MembershipConflict(log.partition, current)
}

function nextRoster(current: Roster, wanted: Membership): Roster {
  return { epoch: Epoch(current.epoch + 1), ...wanted }
}

/**
 * Copies the latest roster from the log to the NATS stream's metadata. After each write, compares the
 * metadata with the log again and repeats if they differ, because a concurrent operator may have written an
 * older roster.
 */
export async function copyUntilCurrent(
  connection: Connection,
  log: LogRef,
  known: Roster,
  { quorum, moves }: ReplicationMode,
): Promise<Roster> {
  for (;;) {
    const copy = await readRosterFromStreamMetadata(connection, log)
    const found = await readCurrentRosterFromLog(connection, log, copy, quorum)
    const stated: typeof found =
      known.epoch > found.roster.epoch ? { roster: known, since: undefined } : found
    if (stated.roster.epoch === copy.epoch) return copy
    const previous = moves && stated.before?.voters
    await writeRosterToStreamMetadata(connection, log, {
      ...stated,
      roster: { ...stated.roster, ...(previous && { previous }) },
    })
  }
}

export function newerRoster(roster: Roster, other: Roster): Roster {
  return other.epoch > roster.epoch ? other : roster
}
