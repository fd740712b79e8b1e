import { type ByteReader, type ByteWriter, Malformed } from "./bytes.ts"
import { Epoch, ReplicaId } from "./ids.ts"

/**
 * The list of a group's replicas during one epoch, that is, between two membership changes. A roster is
 * always written in full, never as a delta, so its meaning does not depend on earlier rosters.
 */
export interface Roster {
  /**
   * The roster's version, starting at 1. Every vote includes it, so votes from different rosters are never
   * counted together.
   */
  readonly epoch: Epoch
  /** The replicas whose votes count towards a quorum, both for command results and for checkpoints. */
  readonly voters: ReadonlyArray<ReplicaId>
  /** The replicas that execute everything but do not vote. A standby can replace a voter without delay. */
  readonly standbys: ReadonlyArray<ReplicaId>
  /**
   * The voters of the previous roster, needed by modes that move actors between replicas when the membership
   * changes. This field is not written to the log. It exists only in the copy of the roster that is stored in
   * the NATS stream's metadata.
   */
  readonly previous?: ReadonlyArray<ReplicaId>
}

/**
 * The author name of log entries that an operator writes. It is the last token of the NATS subject for those
 * entries. NATS permissions allow only operators to publish to that subject.
 */
export const OPERATOR_SOURCE = "operator"
/**
 * The name of the temporary extra voter that runs the new build during an upgrade. Its disk disappears with
 * the operator's process.
 */
export const SURGE_REPLICA = ReplicaId("surge")
/** Maximum number of replicas in a roster. */
export const ROSTER_REPLICAS_MAX = 64

/** Returns a new group's first roster. It has epoch 1, and all its replicas are voters. */
export function initialRoster(voters: ReadonlyArray<ReplicaId>): Roster {
  return { epoch: Epoch(1), voters, standbys: [] }
}

/**
 * Validates a log entry that proposes a new roster. Returns the reason to reject the entry, or undefined if
 * the new roster takes effect.
 *
 * The decision depends only on the log, so all replicas decide alike. The new roster's epoch must be the
 * current epoch plus one. If two operators change the same roster concurrently, only the first entry
 * therefore succeeds.
 */
export function rosterRejectionReason(
  next: Roster,
  context: {
    readonly source: string
    readonly current: Roster
    /** The number of voters that a decision needs. */
    readonly quorum: number
  },
): string | undefined {
  const { source, current, quorum } = context
  const names = [...next.voters, ...next.standbys]
  if (source !== OPERATOR_SOURCE) return `${source} is not an operator`
  if (next.epoch !== current.epoch + 1)
    return `the new roster has epoch ${next.epoch}, expected ${current.epoch + 1} (the current epoch plus 1)`
  if (new Set(names).size < names.length) return "the new roster lists a replica twice"
  if (names.length > ROSTER_REPLICAS_MAX)
    return `the new roster has ${names.length} replicas, more than the maximum of ${ROSTER_REPLICAS_MAX}`
  if (next.voters.length < quorum)
    return `the new roster has ${next.voters.length} voters, but the group needs at least ${quorum} voters for a quorum`
  return undefined
}

/** Whether two rosters have the same voters and the same standbys, in any order. */
export function isSameMembership(a: Omit<Roster, "epoch">, b: Omit<Roster, "epoch">): boolean {
  return isSameSet(a.voters, b.voters) && isSameSet(a.standbys, b.standbys)
}

export function writeRoster(writer: ByteWriter, roster: Roster): void {
  writer.varint(roster.epoch)
  for (const names of [roster.voters, roster.standbys]) {
    writer.varint(names.length)
    for (const name of names) writer.string(name)
  }
}

/** Reads a roster written by `writeRoster`. Throws {@link Malformed} if the bytes are invalid. */
export function readRoster(reader: ByteReader): Roster {
  return { epoch: Epoch(reader.varint()), voters: readNames(reader), standbys: readNames(reader) }
}

function readNames(reader: ByteReader): ReadonlyArray<ReplicaId> {
  const count = reader.count()
  if (count > ROSTER_REPLICAS_MAX)
    throw new Malformed(`the roster has more than ${ROSTER_REPLICAS_MAX} replicas`)
  return Array.from({ length: count }, () => reader.name(ReplicaId))
}

function isSameSet(a: ReadonlyArray<string>, b: ReadonlyArray<string>): boolean {
  return a.length === b.length && a.every((name) => b.includes(name))
}
