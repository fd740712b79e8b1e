import { Epoch, initialRoster, Malformed, ReplicaId, type Roster } from "@lockstep/core"

// The log is the source of truth for the roster. The stream metadata holds a copy for clients, which do not
// read the log, and for replicas that start after the log was truncated.

/** Stream metadata key for the replicas that the group was created with. */
export const INITIAL_REPLICAS_METADATA_KEY = "lockstep.replicas"
const ROSTER_KEY = "lockstep.roster"
/** Stream metadata key for the last rosters before the current one, oldest first. */
const EARLIER_ROSTERS_KEY = "lockstep.earlier_rosters"
const EARLIER_ROSTERS_MAX = 8
/** Stream metadata key for the roster that an operator is about to append. Empty or absent if there is none. */
export const PROPOSED_ROSTER_METADATA_KEY = "lockstep.proposed_roster"

/**
 * A roster, and in `since` the position of the log entry that introduced it. `since` is undefined if the
 * position is unknown, for example because the log was truncated past that entry.
 */
export interface RosterWithLogPosition {
  readonly roster: Roster
  readonly since: number | undefined
  /**
   * The roster that was in effect before this one. Present only if the roster was read from the log rather
   * than from stream metadata.
   */
  readonly before?: Roster
}

/** Returns the replicas that the group was created with, from stream metadata. */
export function initialReplicasOf(metadata: Readonly<Record<string, string>> = {}): ReadonlyArray<ReplicaId> {
  return (metadata[INITIAL_REPLICAS_METADATA_KEY] ?? "").split(",").map(ReplicaId)
}

/**
 * Returns the roster that is stored in a stream's metadata. If the metadata holds no roster, returns the
 * roster that the group was created with. Throws Malformed if the metadata is invalid.
 */
export function rosterFromMetadata(metadata?: Readonly<Record<string, string>>): Roster {
  return parseRosterMetadata(metadata).roster
}

/**
 * Parses the copy of the roster that is stored in a stream's metadata. Unlike {@link rosterFromMetadata},
 * also returns the log position at which the roster took effect, if the metadata records it. Throws Malformed
 * if the metadata is invalid.
 */
export function parseRosterMetadata(metadata: Readonly<Record<string, string>> = {}): RosterWithLogPosition {
  const text = metadata[ROSTER_KEY]
  if (text === undefined) return { roster: initialRoster(initialReplicasOf(metadata)), since: undefined }
  return parseRoster(ROSTER_KEY, text)
}

/** Returns the successor of the metadata's roster, if an operator has proposed one. The log may or may not have it. */
export function proposedRosterOf(metadata: Readonly<Record<string, string>> = {}): Roster | undefined {
  const text = metadata[PROPOSED_ROSTER_METADATA_KEY] ?? ""
  if (text === "") return undefined
  const { roster } = parseRoster(PROPOSED_ROSTER_METADATA_KEY, text)
  return roster.epoch === rosterFromMetadata(metadata).epoch + 1 ? roster : undefined
}

/** Returns the last rosters that the metadata has held before its current one, oldest first. Throws Malformed. */
export function earlierRostersOf(
  metadata: Readonly<Record<string, string>> = {},
): ReadonlyArray<RosterWithLogPosition> {
  const texts = metadata[EARLIER_ROSTERS_KEY]?.split(" ") ?? []
  return texts.map((text) => parseRoster(EARLIER_ROSTERS_KEY, text))
}

function parseRoster(key: string, text: string): RosterWithLogPosition {
  try {
    const { epoch, voters, standbys, previous, since } = JSON.parse(text) as Roster & { since?: number } // every field is validated below
    const roster = {
      epoch: Epoch(epoch),
      voters: voters.map(ReplicaId),
      standbys: standbys.map(ReplicaId),
      ...(previous && { previous: previous.map(ReplicaId) }),
    }
    return { roster, since: Number.isSafeInteger(since) ? since : undefined }
  } catch {
    throw new Malformed(`the replica list in stream metadata ${key} is invalid: ${text.slice(0, 200)}`)
  }
}

/**
 * Returns the metadata with this roster and its log position. The roster that it replaces is kept, because its voters
 * may have certified the only checkpoint that a late replica can fetch, and its entry may be truncated.
 */
export function withRoster(
  metadata: Readonly<Record<string, string>> | undefined,
  stated: RosterWithLogPosition,
): Record<string, string> {
  const earlier = [...earlierRostersOf(metadata), parseRosterMetadata(metadata)]
    .filter(({ roster }) => roster.epoch < stated.roster.epoch)
    .slice(-EARLIER_ROSTERS_MAX)
  return {
    ...metadata,
    [ROSTER_KEY]: formatRoster(stated),
    ...(earlier.length > 0 && { [EARLIER_ROSTERS_KEY]: earlier.map(formatRoster).join(" ") }),
  }
}

function formatRoster({ roster, since }: RosterWithLogPosition): string {
  return JSON.stringify({ ...roster, since })
}
