import type { GroupName } from "@lockstep/core"
import {
  type Codec,
  decode,
  encode,
  list,
  mapCodec,
  struct,
  text,
  varint,
  withValidation,
} from "@lockstep/core/codec"
import { groupCodec } from "./address.ts"
import { withClassVersion } from "./row-store.ts"

/** The part of a partition's outbox that only operators change. */
export interface OutboxSettings {
  /** The number of operator entries that have changed the settings. */
  readonly revision: number
  /** The id of the last `Change` among them. */
  readonly changeId: string
  readonly links: ReadonlyArray<Link>
  readonly limits: MessagingLimits
  /** A paused partition accepts no batches from its channels. */
  readonly isPaused: boolean
}

/** Another group with which a group exchanges messages. */
export interface Link {
  readonly group: GroupName
  readonly partitions: number
  /** Present if that group places actors by the tags of their keys. */
  readonly tags?: true
  /** The number of that group's voters that must send the same batch or cursor. */
  readonly quorum: number
  /** The classes that it hosts. A class that names its group need not be listed. */
  readonly classes: ReadonlyArray<string>
}

/** The limits of one partition's messages, timers and events. */
export interface MessagingLimits {
  /** Beyond this backlog of one class, including its dead letters, its callers' commands are refused. */
  readonly classBacklogBytes: number
  /**
   * Beyond this backlog of all classes, a class that is over its own limit is held, or its excess becomes dead
   * letters. The open runs, and the timers, each have a limit of the same size.
   */
  readonly partitionBacklogBytes: number
  /** A longer chain of messages ends in a dead letter. A delay of a second or more starts a new chain. */
  readonly hops: number
  /** The number of timers, and of local messages, that one log entry executes for a class. */
  readonly perEntry: number
  /** The number of batches that a channel sends ahead of its acknowledgements. */
  readonly windowBatches: number
  /** Older events are trimmed. */
  readonly eventRetentionMs: number
  /** The oldest events of a class are trimmed beyond this size. */
  readonly eventBytes: number
}

const MIB = 1024 * 1024

export const DEFAULT_MESSAGING_LIMITS: MessagingLimits = {
  classBacklogBytes: 64 * MIB,
  partitionBacklogBytes: 256 * MIB,
  hops: 1000,
  perEntry: 1000,
  windowBatches: 1024,
  eventRetentionMs: 7 * 24 * 3_600_000,
  eventBytes: 64 * MIB,
}

export const SETTINGS_ROW_KEY = "s"

export const INITIAL_SETTINGS: OutboxSettings = {
  revision: 0,
  changeId: "",
  links: [],
  limits: DEFAULT_MESSAGING_LIMITS,
  isPaused: false,
}

const positive = withValidation(varint, (value) => value > 0, "a messaging setting must be positive")

/** Precedes the count of a group with tags. Earlier versions of Lockstep, which would misroute, find it malformed. */
const TAGS_MARK = 0

const partitioningCodec: Codec<Pick<Link, "partitions" | "tags">> = {
  write(to, { partitions, tags }) {
    if (tags === true) to.varint(TAGS_MARK)
    to.varint(partitions)
  },
  read(from) {
    const first = from.varint()
    return first === TAGS_MARK ? { partitions: positive.read(from), tags: true } : { partitions: first }
  },
}

export const linkCodec: Codec<Link> = mapCodec(
  struct({ group: groupCodec, partitioning: partitioningCodec, quorum: positive, classes: list(text) }),
  {
    toWire: (link: Link) => ({ ...link, partitioning: link }),
    fromWire: ({ group, partitioning, quorum, classes }) => ({ group, ...partitioning, quorum, classes }),
  },
)

export const limitsCodec: Codec<MessagingLimits> = struct({
  classBacklogBytes: positive,
  partitionBacklogBytes: positive,
  hops: positive,
  perEntry: positive,
  windowBatches: positive,
  eventRetentionMs: positive,
  eventBytes: positive,
})

/**
 * A pause is stored as the id of its log. A backup is taken during a pause, and a restore begins a new log, which is
 * therefore not paused.
 */
export function settingsCodecFor(logId: string): Codec<OutboxSettings> {
  return struct({
    revision: varint,
    changeId: text,
    links: list(linkCodec),
    limits: limitsCodec,
    isPaused: mapCodec(text, {
      toWire: (isPaused: boolean) => (isPaused ? logId : ""),
      fromWire: (id) => id === logId,
    }),
  })
}

/** Returns a backup's row of settings with other links, for a new log. */
export function changeStoredLinks(row: Uint8Array, change: (link: Link) => Link): Uint8Array {
  const codec = withClassVersion(settingsCodecFor(""))
  const settings = decode(codec, row)
  return encode(codec, { ...settings, links: settings.links.map(change) })
}
