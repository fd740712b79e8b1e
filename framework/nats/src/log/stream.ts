import {
  JetStreamApiError,
  jetstreamManager,
  type JetStreamManager,
  type StreamConfig,
  type StreamInfo,
} from "@nats-io/jetstream"
import { PermissionViolationError } from "@nats-io/transport-node"
import type { GroupName, Partition, Roster } from "@lockstep/core"
import { type Connection, LogUnavailable } from "../connection/connection.ts"
import {
  earlierRostersOf,
  parseRosterMetadata,
  proposedRosterOf,
  type RosterWithLogPosition,
} from "./roster-metadata.ts"
import { parseLogIdentity } from "../auth/signed-log.ts"
import { streamName } from "./subjects.ts"

export const PARTITIONS_METADATA_KEY = "lockstep.partitions"

/**
 * Reads a log's id, its first and last positions, and the roster stored in its stream metadata. The result
 * may be stale, depending on which NATS server replies.
 */
export async function readStreamState(
  connection: Connection,
  stream: string,
): Promise<{
  readonly logId: string
  readonly authority?: string
  readonly firstSeq: number
  readonly lastSeq: number
  readonly bytes: number
  readonly roster: Roster
  readonly rosterSince: number | undefined
  readonly earlierRosters: ReadonlyArray<RosterWithLogPosition>
  /** The group's number of partitions. Only that of its first log is current. */
  readonly partitions: number
  readonly proposedRoster: Roster | undefined
  /**
   * Whether the stream has a leader that is in contact with a majority. If false, the result may come from a
   * partitioned server and be stale.
   */
  readonly isLed: boolean
  /** Whether the stream has just stored an entry, and has had its leader for a while. */
  readonly isBusy: boolean
  /** The online servers that hold the stream. Empty without a cluster. */
  readonly hosts: ReadonlyArray<string>
  readonly isClustered: boolean
  /** Undefined unless the stream `isLed`. */
  readonly leader: LogLeader | undefined
  /** The followers that the leader has heard from recently. */
  readonly followers: ReadonlyArray<LogFollower>
}> {
  const info = await (await jetStreamManagerOf(connection)).streams.info(stream)
  const { first_seq: firstSeq, last_seq: lastSeq, bytes } = info.state
  const { metadata } = info.config
  const { roster, since: rosterSince } = parseRosterMetadata(metadata)
  const identity = parseLogIdentity(metadata)
  return {
    ...identity,
    firstSeq,
    lastSeq,
    bytes,
    roster,
    rosterSince,
    earlierRosters: earlierRostersOf(metadata),
    partitions: Number(metadata?.[PARTITIONS_METADATA_KEY] ?? 0),
    proposedRoster: proposedRosterOf(metadata),
    isLed: isLed(info),
    isBusy: isBusy(info),
    hosts: hostsOf(info),
    isClustered: info.cluster?.name !== undefined,
    leader: leaderOf(info),
    followers: (info.cluster?.replicas ?? []).flatMap(({ name: server, offline, lag, active }) =>
      offline || active >= FOLLOWER_SILENCE_NS_MAX ? [] : { server, lag: lag ?? 0, silentMs: active / 1e6 },
    ),
  }
}

/** Whether the election of a leader would explain why a request about a stream has failed, or gets no answer. */
export function mayBeElecting({ nats, jetStreamDomain, refusal }: Connection, cause?: unknown): boolean {
  const hasPeers = nats.info?.cluster !== undefined || jetStreamDomain !== undefined
  if (!hasPeers || refusal !== undefined || nats.isClosed()) return false
  if (cause instanceof LogUnavailable) return !cause.isRefused
  if (cause instanceof JetStreamApiError) return TRANSIENT_CODES.has(cause.code)
  return !(cause instanceof Error && cause.cause instanceof PermissionViolationError)
}

export interface LogFollower {
  readonly server: string
  /** The number of committed writes that it lacks. One write may hold several entries. */
  readonly lag: number
  /** The time since its last answer to the leader. */
  readonly silentMs: number
}

/** The status of the NATS server that leads a log. The times are from that server's clock. */
export interface LogLeader {
  readonly server: string
  /** The time of the leader's election, which identifies its term. */
  readonly sinceNs: bigint
  /** The time of the leader's last contact with a majority of the log's servers. */
  readonly ledAtNs: bigint
  readonly lastSeq: number
}

function leaderOf(info: StreamInfo & { readonly ts?: string }): LogLeader | undefined {
  const { leader: server, leader_since: since, replicas: followers = [] } = info.cluster ?? {}
  if (server === undefined || !isLed(info)) return undefined
  const silences = followers.map(({ active }) => active).toSorted((a, b) => a - b)
  const majoritySilenceNs = BigInt(silences[Math.ceil(followers.length / 2) - 1] ?? 0)
  return {
    server,
    sinceNs: nsOf(since),
    ledAtNs: nsOf(info.ts) - majoritySilenceNs,
    lastSeq: info.state.last_seq,
  }
}

function nsOf(time = ""): bigint {
  return BigInt(Date.parse(time) || 0) * 1_000_000n
}

/** Compares only times of the leader's own clock. An entry that was sent to an earlier leader may be lost. */
function isBusy(info: StreamInfo & { readonly ts?: string }): boolean {
  const ageMs = (time: string): number => Date.parse(info.ts ?? "") - Date.parse(time)
  const since = info.cluster?.leader_since
  const isSettled = since === undefined || ageMs(since) > NEW_LEADER_MS
  return isLed(info) && isSettled && ageMs(info.state.last_ts) < BUSY_MS
}

const NEW_LEADER_MS = 5000
const BUSY_MS = 450

function hostsOf({ cluster }: StreamInfo): ReadonlyArray<string> {
  const { leader, replicas: followers = [] } = cluster ?? {}
  const up = followers.filter(({ offline }) => !offline).map(({ name }) => name)
  return leader === undefined ? up : [leader, ...up]
}

/**
 * Returns whether the stream has a leader that is in contact with a majority of the stream's servers. Checks
 * when the leader last heard from each follower, because a leader that is cut off takes 10 to 20 s to step
 * down.
 */
function isLed({ cluster }: StreamInfo): boolean {
  if (cluster === undefined) return true // single server
  const { leader = "", replicas: followers = [] } = cluster
  const responsive = followers.filter(({ active }) => active < FOLLOWER_SILENCE_NS_MAX).length
  return leader !== "" && 2 * (1 + responsive) > 1 + followers.length
}

/**
 * A follower that has been silent for this long counts as unreachable. Followers normally reply to their
 * leader every second.
 */
const FOLLOWER_SILENCE_NS_MAX = 4e9

/**
 * Returns the JetStream stream info, or undefined if the stream does not exist. Rejects with
 * {@link LogUnavailable}.
 */
export function readStreamInfo(
  connection: Connection,
  stream: string,
  details: { readonly deleted_details?: boolean } = {},
): Promise<StreamInfo | undefined> {
  return callJetStreamWithRetries(connection, `could not read stream ${stream}`, async (streams) => {
    try {
      return await streams.info(stream, details)
    } catch (cause) {
      if (cause instanceof JetStreamApiError && cause.code === STREAM_NOT_FOUND) return undefined
      throw cause
    }
  })
}

/** Returns the account's streams whose names are wanted. Rejects with {@link LogUnavailable}. */
export async function readStreams(
  connection: Connection,
  isWanted: (name: string) => boolean,
): Promise<ReadonlyArray<StreamInfo>> {
  const names = await listStreams(connection, "could not list the streams")
  const infos = await Promise.all(names.filter(isWanted).map((name) => readStreamInfo(connection, name)))
  return infos.filter((info) => info !== undefined)
}

/** Returns the names of the account's streams. Rejects like {@link callJetStreamWithRetries}. */
export function listStreams(connection: Connection, failure: string): Promise<ReadonlyArray<string>> {
  return callJetStreamWithRetries(connection, failure, async (streams) => {
    const names: Array<string> = []
    for await (const name of streams.names()) names.push(name)
    return names
  })
}

/** Creates the stream unless it already exists. Rejects with {@link LogUnavailable}. */
export function addStream(
  connection: Connection,
  config: Partial<StreamConfig> & { readonly name: string },
): Promise<void> {
  return callJetStreamWithRetries(connection, `could not create stream ${config.name}`, async (streams) => {
    try {
      await streams.add(config)
    } catch (cause) {
      if (!(cause instanceof JetStreamApiError && cause.code === NAME_IN_USE)) throw cause
    }
  })
}

/** Returns a log's current size, size limit and first position. Rejects with {@link LogUnavailable}. */
export async function readLogSize(
  connection: Connection,
  log: { readonly group: GroupName; readonly partition: Partition },
): Promise<{ readonly bytes: number; readonly bytesMax: number; readonly firstSeq: number }> {
  const info = await readStreamInfo(connection, streamName(log.group, log.partition))
  const { bytes = 0, first_seq: firstSeq = 0 } = info?.state ?? {}
  const bytesMax = info?.config.max_bytes ?? 0
  return { bytes, bytesMax: bytesMax > 0 ? bytesMax : Number.POSITIVE_INFINITY, firstSeq }
}

/**
 * Permanently removes all log entries before position `below`. Rejects with {@link LogUnavailable}, including
 * when permission is denied.
 */
export function truncateLog(
  connection: Connection,
  log: { readonly group: GroupName; readonly partition: Partition },
  below: number,
): Promise<void> {
  const stream = streamName(log.group, log.partition)
  return callJetStreamWithRetries(connection, `could not truncate stream ${stream}`, async (streams) => {
    await streams.purge(stream, { seq: below })
  })
}

/** Asks a stream's leader to hand over to the server `to`. Rejects if it refuses or does not answer. */
export async function stepDownLeader(
  { nats, jetStreamApi }: Connection,
  { stream, to, timeoutMs }: { readonly stream: string; readonly to: string; readonly timeoutMs: number },
): Promise<void> {
  const body = JSON.stringify({ placement: { preferred: to } })
  const reply = await nats.request(`${jetStreamApi}.STREAM.LEADER.STEPDOWN.${stream}`, body, {
    timeout: timeoutMs,
  })
  const { error } = reply.json<{ readonly error?: { readonly description: string } }>()
  if (error !== undefined) throw new Error(error.description)
}

/**
 * Runs a JetStream API call, retrying timeouts and {@link TRANSIENT_CODES} for up to 10 s. Both are normal
 * while a cluster starts or elects a leader. Rejects with {@link LogUnavailable}, using `failure` as the
 * start of its detail.
 */
export async function callJetStreamWithRetries<Result>(
  connection: Connection,
  failure: string,
  attempt: (streams: JetStreamManager["streams"]) => Promise<Result>,
): Promise<Result> {
  const deadlineMs = performance.now() + RETRY_TIMEOUT_MS
  for (;;) {
    try {
      return await attempt((await jetStreamManagerOf(connection)).streams)
    } catch (cause) {
      const final =
        cause instanceof PermissionViolationError ||
        (cause instanceof JetStreamApiError && !TRANSIENT_CODES.has(cause.code))
      // A request's permission is retried, because the servers may be reloading their configuration.
      const isRefused = final || (cause instanceof Error && cause.cause instanceof PermissionViolationError)
      if (performance.now() > deadlineMs || final || connection.nats.isClosed())
        throw new LogUnavailable(
          connection.nats.getServer(),
          `${failure}: ${cause instanceof Error ? cause.message : String(cause)}`,
          cause instanceof JetStreamApiError && cause.code === NO_CLUSTER
            ? "The NATS cluster must have at least as many servers as the log has copies (log.copies)."
            : "Check the NATS server logs.",
          isRefused ? "The request was refused." : "The request may have taken effect.",
          { isRefused },
        )
    }
    await new Promise((resolve) => setTimeout(resolve, ATTEMPT_WAIT_MS))
  }
}

const RETRY_TIMEOUT_MS = 10_000
const ATTEMPT_WAIT_MS = 200
const STREAM_NOT_FOUND = 10059
/**
 * JetStream error code: a replicated stream was requested from a single server, or from a cluster that is
 * still starting.
 */
const NO_CLUSTER = 10074
/**
 * JetStream error code: the stream exists with different settings. Here it means that another replica created
 * the stream first.
 */
const NAME_IN_USE = 10058
/**
 * JetStream error codes that a starting cluster returns: no suitable peers, no leader, insufficient
 * resources, temporarily unavailable, stream offline.
 */
const TRANSIENT_CODES = new Set([10004, 10005, 10008, 10009, 10023, 10047, 10118, NO_CLUSTER])

export function jetStreamManagerOf(connection: Connection): Promise<JetStreamManager> {
  return jetstreamManager(connection.nats, {
    apiPrefix: connection.jetStreamApi,
    checkAPI: false,
    timeout: 2000,
  })
}
