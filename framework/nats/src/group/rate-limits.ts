import { checkedRateLimits, type GroupRateLimits, Malformed } from "@lockstep/core"
import { type Connection, LogUnavailable } from "../connection/connection.ts"
import { jetStreamManagerOf } from "../log/stream.ts"
import { updateStream } from "../log/stream-update.ts"
import { streamName } from "../log/subjects.ts"
import type { LogRef } from "./membership.ts"

/** Stream metadata key for the group's rate limits, as JSON. Absent if the group has none. */
export const RATE_LIMITS_KEY = "lockstep.rate_limits"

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
  return updateStream(connection, streamName(log.group, log.partition), ({ metadata = {} }) => {
    const { [RATE_LIMITS_KEY]: _, ...others } = metadata
    const own = rateLimits.limits.length > 0 && { [RATE_LIMITS_KEY]: JSON.stringify(rateLimits) }
    return { metadata: { ...others, ...own } }
  })
}
