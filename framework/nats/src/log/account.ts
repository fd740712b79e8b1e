import { headers } from "@nats-io/transport-node"
import { isDenial } from "../connection/probe.ts"
import { type Connection, LogUnavailable } from "../connection/connection.ts"
import { callJetStreamWithRetries, jetStreamManagerOf } from "./stream.ts"

/** The limits of an account, or of one of its tiers. Infinity means that there is none. */
export interface AccountLimits {
  /** The number of copies of the tier's streams. Undefined if the limits cover all streams, and count each copy. */
  readonly tier: number | undefined
  readonly bytesMax: number
  readonly streamBytesMax: number
  readonly streamsMax: number
  readonly requiresMaxBytes: boolean
}

export type StreamVerb = "CREATE" | "UPDATE" | "PURGE" | "DELETE"

const PROBE_TIMEOUT_MS = 2000

/** Returns undefined if the user may not read the limits. Rejects with LogUnavailable. */
export function readAccountLimits(connection: Connection): Promise<ReadonlyArray<AccountLimits> | undefined> {
  return callJetStreamWithRetries(connection, "could not read the account's limits", async () => {
    const info = await (await jetStreamManagerOf(connection)).getAccountInfo().catch((cause: unknown) => {
      if (!isDenial(cause)) throw cause
    })
    if (info === undefined) return undefined
    return Object.entries(info.tiers ?? { "": info }).map(([name, { limits } = info]) => ({
      tier: name === "" ? undefined : Number(name.slice(1)),
      bytesMax: limits.max_storage < 0 ? Infinity : limits.max_storage,
      streamBytesMax: limits.storage_max_stream_bytes > 0 ? limits.storage_max_stream_bytes : Infinity,
      streamsMax: limits.max_streams > 0 ? limits.max_streams : Infinity,
      requiresMaxBytes: Boolean(limits.max_bytes_required),
    }))
  })
}

/**
 * Whether the user may make a request about a stream. Changes nothing: the server checks permissions first, and
 * JetStream then rejects the probe both for its API level and for its body. Rejects with LogUnavailable.
 */
export async function isPermitted(
  connection: Connection,
  verb: StreamVerb,
  stream: string,
): Promise<boolean> {
  const { nats, jetStreamApi } = connection
  const options = { headers: headers(), timeout: PROBE_TIMEOUT_MS }
  options.headers.set("Nats-Required-Api-Level", String(2 ** 31 - 1))
  try {
    await nats.request(`${jetStreamApi}.STREAM.${verb}.${stream}`, "{probe}", options)
    return true
  } catch (cause) {
    if (nats.isClosed()) throw new LogUnavailable(nats.getServer(), "the connection is closed")
    return !isDenial(cause) // a stream without a leader does not answer
  }
}
