import { randomUUID } from "node:crypto"
import { type GroupName, Malformed } from "@lockstep/core"
import { JetStreamApiCodes, JetStreamApiError, type StreamConfig } from "@nats-io/jetstream"
import { headers, PermissionViolationError } from "@nats-io/transport-node"
import { type Connection, LogUnavailable } from "../connection/connection.ts"
import { LogConsumerPool } from "../log/consumer.ts"
import { parseDelivery } from "../log/delivery.ts"
import { addStream, callJetStreamWithRetries, readStreamInfo } from "../log/stream.ts"
import { updateStream } from "../log/stream-update.ts"

// A restored group's first state, its seed, reaches the replicas through a separate stream. Only the operator
// may write to that stream, and the logs' metadata holds the seed's digest.

/** How a log began that replaces a lost one. Stored in the log's metadata. */
export interface LogOrigin {
  /** Identifies the source: the digest of an archive, `"replicas"` or `"nothing"`. */
  readonly source: string
  /** Undefined if the log began with no state. */
  readonly seed?: SeedLocation
  /** The position of the log's first entry, if it is not 1. */
  readonly firstSeq?: number
}

/** The messages of the seed stream that hold one partition's seed, and the SHA-256 of their bytes. */
export interface SeedLocation {
  readonly first: number
  readonly last: number
  readonly digest: string
}

/** Begins the id of every log that has an origin. */
export const REPLACING_LOG_PREFIX = "restored-"

const ORIGIN_KEY = "lockstep.origin"
const SEED_TIMEOUT_MS = 10_000
const MESSAGE_BYTES_MAX = 512 * 1024
const HEADERS_BYTES_MAX = 256
/** A seed stream with a size limit keeps this much room. The limit reserves storage, so it grows in steps. */
const ROOM_BYTES = 1024 * 1024
const GROWTH = 1.1

export function seedStreamName(group: GroupName): string {
  return `SEED_${group}`
}

/** Has the form of a checkpoint transfer from the operator, which the permissions of every version allow. */
function seedSubject(group: GroupName): string {
  return `transfer.${group}.seed.gate.gate`
}

export function originMetadataOf(origin: LogOrigin | undefined): Readonly<Record<string, string>> {
  return origin === undefined ? {} : { [ORIGIN_KEY]: JSON.stringify(origin) }
}

/** Returns undefined for a log that replaces none. Throws Malformed. */
export function originFromMetadata(metadata: Readonly<Record<string, string>> = {}): LogOrigin | undefined {
  const text = metadata[ORIGIN_KEY]
  try {
    return text === undefined ? undefined : (JSON.parse(text) as LogOrigin) // written by `originMetadataOf`
  } catch {
    throw new Malformed(`the stream metadata ${ORIGIN_KEY} is invalid`)
  }
}

/** Creates the group's seed stream unless it exists. Rejects with LogUnavailable. */
export async function createSeedStream(
  connection: Connection,
  group: GroupName,
  copies: number,
): Promise<void> {
  const settings = { storage: "file", discard: "new", num_replicas: copies, deny_delete: true }
  const config = {
    ...(settings as Partial<StreamConfig>), // the strings match the library's enums
    name: seedStreamName(group),
    subjects: [seedSubject(group)],
  }
  await addStream(connection, config).catch((cause: unknown) => {
    if (!(cause instanceof LogUnavailable && cause.isRefused)) throw cause
    // An account with `max_bytes_required` refuses a stream without a limit.
    return addStream(connection, { ...config, max_bytes: ROOM_BYTES })
  })
}

/** Deletes a stream unless it is gone. Rejects with LogUnavailable, including when permission is denied. */
export function deleteStream(connection: Connection, stream: string): Promise<void> {
  return callJetStreamWithRetries(connection, `could not delete stream ${stream}`, async (streams) => {
    await streams.delete(stream).catch((cause: unknown) => {
      if (cause instanceof JetStreamApiError && cause.code === JetStreamApiCodes.StreamNotFound) return
      throw cause instanceof Error && cause.cause instanceof PermissionViolationError ? cause.cause : cause
    })
  })
}

/** Returns the position of the first stored seed message, or undefined if none is stored. */
export async function readSeedStart(connection: Connection, group: GroupName): Promise<number | undefined> {
  const info = await readStreamInfo(connection, seedStreamName(group))
  return info === undefined || info.state.messages === 0 ? undefined : info.state.first_seq
}

/** Removes the group's seeds. The empty stream remains. Rejects with LogUnavailable. */
export async function purgeSeeds(connection: Connection, group: GroupName): Promise<void> {
  const stream = seedStreamName(group)
  await callJetStreamWithRetries(connection, `could not empty stream ${stream}`, async (streams) => {
    await streams.purge(stream)
  })
  await fitLimit(connection, group, 0)
}

/** Makes room for `addedBytes` in a seed stream that has a size limit, or gives back the room that it no longer needs. */
async function fitLimit(connection: Connection, group: GroupName, addedBytes: number): Promise<void> {
  const info = await readStreamInfo(connection, seedStreamName(group))
  if (info === undefined || info.config.max_bytes <= 0) return
  const bytes = info.state.bytes + addedBytes
  if (addedBytes > 0 && info.config.max_bytes >= bytes + ROOM_BYTES) return
  await updateStream(connection, info.config.name, () => ({ max_bytes: seedLimitOf(bytes) }))
}

/** Returns the most that a seed stream with a size limit reserves for this many bytes. */
export function seedLimitOf(bytes: number): number {
  return Math.ceil(GROWTH * (bytes + ROOM_BYTES))
}

/** Stores bytes in the seed stream, and returns the position of each message. Rejects with LogUnavailable. */
export async function appendToSeed(
  connection: Connection,
  group: GroupName,
  bytes: Uint8Array,
): Promise<ReadonlyArray<number>> {
  const size = Math.min(MESSAGE_BYTES_MAX, connection.payloadBytesMax - HEADERS_BYTES_MAX)
  if (bytes.length > 0) await fitLimit(connection, group, bytes.length)
  const positions: Array<number> = []
  for (let at = 0; at < bytes.length; at += size) {
    const options = { headers: headers(), timeout: SEED_TIMEOUT_MS / 2 }
    options.headers.set("Nats-Msg-Id", randomUUID()) // a retry stores nothing twice
    const store = async (): Promise<number> => {
      const reply = await connection.nats.request(seedSubject(group), bytes.subarray(at, at + size), options)
      const { seq, error } = reply.json<{ seq: number; error?: { description?: string } }>()
      if (error !== undefined) throw new Error(error.description)
      return seq
    }
    const failure = `could not write to stream ${seedStreamName(group)}`
    positions.push(await callJetStreamWithRetries(connection, failure, store))
  }
  return positions
}

/**
 * Yields the messages of one seed in order, as fast as the caller takes them. The caller checks the digest.
 * Rejects with LogUnavailable after ten seconds without progress.
 */
export async function* readSeed(
  connection: Connection,
  group: GroupName,
  { first, last }: SeedLocation,
): AsyncGenerator<Uint8Array> {
  const stream = seedStreamName(group)
  for (let [next, deadlineMs] = [first, performance.now() + SEED_TIMEOUT_MS]; next <= last;) {
    if (performance.now() > deadlineMs)
      throw new LogUnavailable(
        connection.nats.getServer(),
        `could not read message ${next} of stream ${stream}, which holds the restored state`,
        "Check the NATS server logs.",
      )
    for await (const bytes of readUntilInterrupted(connection, stream, next)) {
      yield bytes
      deadlineMs = performance.now() + SEED_TIMEOUT_MS
      if (++next > last) return
    }
  }
}

/** Yields consecutive messages through one consumer. Ends at a gap, or when nothing arrives any more. */
async function* readUntilInterrupted(
  connection: Connection,
  stream: string,
  from: number,
): AsyncGenerator<Uint8Array> {
  const consumers = new LogConsumerPool(connection, stream, [])
  const failure = `could not read stream ${stream}`
  const consumer = await callJetStreamWithRetries(connection, failure, () => consumers.take(from))
  const subscription = connection.nats.subscribe(consumer.inbox)
  const silence = setTimeout(() => subscription.unsubscribe(), SEED_TIMEOUT_MS / 4)
  let next = from
  try {
    for await (const message of subscription) {
      const entry = parseDelivery(message)?.entry
      if (entry === undefined) {
        message.respond() // flow control
        continue
      }
      if (entry.seq !== next++) return
      yield entry.payload
      silence.refresh()
    }
  } finally {
    clearTimeout(silence)
    consumers.delete(consumer)
  }
}
