import type { StreamInfo } from "@nats-io/jetstream"
import { type Connection, LogUnavailable } from "../connection/connection.ts"
import type { LogSettings } from "./settings.ts"
import { updateStream } from "../log/stream-update.ts"

/** How to handle an existing group whose log settings differ from the requested ones. */
export interface LogSettingsReconcileOptions {
  /** `"grow"`: raise any limit that is lower than requested. `"leave"`: change nothing. */
  readonly how: "grow" | "leave"
  /** The settings that the caller requested explicitly, without defaults. */
  readonly wanted: Partial<LogSettings> & { readonly checkpointEveryBatches?: number | undefined }
  /** Called with a description of each setting that differs from the requested value and was not changed. */
  readonly onDifference: (detail: string) => void
}

/**
 * Raises an existing log's size limit, entry size limit and number of copies to the requested values. Never
 * lowers a setting. An operator may have raised the setting deliberately, while a startup script still
 * requests the original value.
 */
export async function reconcileLogSettings(
  connection: Connection,
  { config }: StreamInfo,
  { how, wanted, onDifference }: LogSettingsReconcileOptions,
  checkpointEveryBatches: number,
): Promise<void> {
  const settings = [
    ["log.copies", "num_replicas", config.num_replicas, wanted.copies],
    ["log.maxBytes", "max_bytes", config.max_bytes, wanted.maxBytes],
    ["log.maxEntryBytes", "max_msg_size", config.max_msg_size, wanted.maxEntryBytes],
  ] as const
  for (const [name, key, is, requested] of settings) {
    if (requested === undefined || limitOf(is) === limitOf(requested)) continue
    const difference = `stream ${config.name} has ${name} set to ${is}, but ${requested} was requested`
    if (limitOf(requested) < limitOf(is)) onDifference(`${difference}: the existing, higher value is kept`)
    else if (how === "leave")
      onDifference(`${difference}: to raise the limit, call createGroup() with the new value`)
    else
      await grow(
        connection,
        config.name,
        (now) => (limitOf(now[key]) < limitOf(requested) ? { [key]: requested } : {}),
        (why) => onDifference(`${difference}: ${why}`),
      )
  }
  const batches = wanted.checkpointEveryBatches
  if (batches !== undefined && batches !== checkpointEveryBatches)
    onDifference(
      `stream ${config.name} has checkpointEveryBatches set to ${checkpointEveryBatches}, but ${batches} was requested: this setting cannot be changed after the group is created`,
    )
}

async function grow(
  connection: Connection,
  stream: string,
  changeOf: Parameters<typeof updateStream>[2],
  onRefused: (why: string) => void,
): Promise<void> {
  try {
    await updateStream(connection, stream, changeOf)
  } catch (cause) {
    // Not fatal: the group still works with its old settings.
    if (!(cause instanceof LogUnavailable)) throw cause
    onRefused(cause.detail)
  }
}

/** Converts a JetStream limit to a comparable number. Zero or less means unlimited. */
function limitOf(setting: number): number {
  return setting > 0 ? setting : Number.POSITIVE_INFINITY
}
