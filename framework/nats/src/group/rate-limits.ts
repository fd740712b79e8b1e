import { checkedRateLimits, type GroupRateLimits, Malformed } from "@lockstep/core"
import { type Connection, LogUnavailable } from "../connection/connection.ts"
import { callJetStreamWithRetries, jetStreamManagerOf } from "../log/stream.ts"
import { streamName } from "../log/subjects.ts"
import type { LogRef } from "./membership.ts"

/** Stream metadata key for the group's rate limits, as JSON. Absent if the group has none. */
const RATE_LIMITS_KEY = "lockstep.rate_limits"

/**
 * Reads the rate limits from the metadata of the log's stream, or returns undefined if there are none. Makes
 * only one attempt. Rejects with LogUnavailable, or with Malformed if the metadata is invalid.
 */
export async function readRateLimitsFromStreamMetadata(
  connection: Connection,
  log: LogRef,
): Promise<GroupRateLimits | undefined> {
  let text: string | undefined
  try {
    const { streams } = await jetStreamManagerOf(connection)
    text = (await streams.info(streamName(log.group, log.partition))).config.metadata?.[RATE_LIMITS_KEY]
  } catch (cause) {
    const detail = cause instanceof Error ? cause.message : String(cause)
    throw new LogUnavailable(connection.nats.getServer(), detail)
  }
  try {
    return text === undefined ? undefined : checkedRateLimits(JSON.parse(text))
  } catch {
    throw new Malformed(`the stream metadata ${RATE_LIMITS_KEY} is invalid: ${text?.slice(0, 200)}`)
  }
}

/** Writes the rate limits to the stream metadata. Rejects with LogUnavailable. */
export function writeRateLimitsToStreamMetadata(
  connection: Connection,
  log: LogRef,
  rateLimits: GroupRateLimits,
): Promise<void> {
  const stream = streamName(log.group, log.partition)
  const failure = `could not update the metadata of stream ${stream}`
  return callJetStreamWithRetries(connection, failure, async (streams) => {
    const { [RATE_LIMITS_KEY]: _, ...others } = (await streams.info(stream)).config.metadata ?? {}
    const own = rateLimits.limits.length > 0 && { [RATE_LIMITS_KEY]: JSON.stringify(rateLimits) }
    await streams.update(stream, { metadata: { ...others, ...own } })
  })
}
