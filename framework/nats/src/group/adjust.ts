import type { StreamInfo } from "@nats-io/jetstream"
import { type Connection, LogUnavailable } from "../connection/connection.ts"
import type { LogSettings } from "./settings.ts"
import { patiently } from "../log/stream.ts"

/** What is to happen where a group is there already, and its settings are others than are asked for. */
export interface Adjustment {
  /** `"grow"`: its logs are given what they lack. `"leave"`: nothing is changed. */
  readonly how: "grow" | "leave"
  /** What was asked for in so many words. */
  readonly wanted: Partial<LogSettings> & { readonly checkpointEveryBatches?: number | undefined }
  /** Told of each setting that stays as it is. */
  readonly onDifference: (detail: string) => void
}

/**
 * Gives an existing log more room, longer entries or more copies, where that was asked for. It takes nothing away: an operator may have given the
 * log more since, and a start script goes on saying what it said at first.
 */
export async function adjustLog(
  connection: Connection,
  { config }: StreamInfo,
  { how, wanted, onDifference }: Adjustment,
  checkpointEveryBatches: number,
): Promise<void> {
  const settings = [
    ["log.copies", "num_replicas", config.num_replicas, wanted.copies],
    ["log.maxBytes", "max_bytes", config.max_bytes, wanted.maxBytes],
    ["log.maxEntryBytes", "max_msg_size", config.max_msg_size, wanted.maxEntryBytes],
  ] as const
  for (const [name, key, is, asked] of settings) {
    if (asked === undefined || bound(is) === bound(asked)) continue
    const difference = `${config.name} has ${name} ${is}, and ${asked} was asked for`
    if (bound(asked) < bound(is)) onDifference(`${difference}: it keeps what it has`)
    else if (how === "leave") onDifference(`${difference}: say so to createGroup`)
    else await grow(connection, config.name, { [key]: asked }, (why) => onDifference(`${difference}: ${why}`))
  }
  const batches = wanted.checkpointEveryBatches
  if (batches !== undefined && batches !== checkpointEveryBatches)
    onDifference(
      `${config.name} has checkpointEveryBatches ${checkpointEveryBatches}, and ${batches} was asked for: that is for good`,
    )
}

async function grow(
  connection: Connection,
  stream: string,
  change: object,
  onRefused: (why: string) => void,
): Promise<void> {
  try {
    await patiently(connection, "it could not be changed", (streams) => streams.update(stream, change))
  } catch (cause) {
    // the group serves all the same
    if (!(cause instanceof LogUnavailable)) throw cause
    onRefused(cause.detail)
  }
}

/** To a server, nothing and less than that is no bound. */
function bound(setting: number): number {
  return setting > 0 ? setting : Number.POSITIVE_INFINITY
}
