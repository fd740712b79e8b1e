import type { GroupName, Partition } from "@lockstep/core"
import type { StreamConfig } from "@nats-io/jetstream"
import { type Connection, ServerTooOld } from "../connection/connection.ts"
import { isNewEnough } from "../dev-server/server-version.mjs"
import { logIdentityIn } from "../auth/signed-log.ts"
import { entriesSubject, streamName } from "../log/subjects.ts"

/** Where a group runs: production refuses what development accepts. Whatever is not said to be development is held for production. */
export type Environment = "development" | "production"

/** Unsafe settings that an operator may accept, by name. */
export type Acceptance =
  | "single-copy-log"
  | "sync-interval"
  | "unverified-sync-interval"
  | "other-engine"
  | "unverified-callers"

export interface LogSettings {
  /** Servers that hold each entry: 1 in development, 3 or 5 in production. */
  readonly copies: 1 | 3 | 5
  /** Bytes of the log, at most: when it is full, new entries are refused. */
  readonly maxBytes: number
  /** Bytes of one entry, at most: from 8 KiB, and no more than the servers' `max_payload`. */
  readonly maxEntryBytes: number
}

/** Room for a command beside what goes with it, and for the longest roster. */
const ENTRY_BYTES_MIN = 8 * 1024

/** Throws RangeError. A server takes what is no number for no bound, and a group that takes no command would be there for good. */
export function checkSizes({ copies, maxBytes, maxEntryBytes }: LogSettings): void {
  if (![1, 3, 5].includes(copies)) throw wrongSize("copies", "1, 3 or 5", copies)
  if (!Number.isSafeInteger(maxBytes)) throw wrongSize("maxBytes", "a whole number", maxBytes)
  if (!Number.isSafeInteger(maxEntryBytes) || maxEntryBytes < ENTRY_BYTES_MIN)
    throw wrongSize("maxEntryBytes", `a whole number from ${ENTRY_BYTES_MIN}`, maxEntryBytes)
}

function wrongSize(name: keyof LogSettings, wanted: string, found: unknown): RangeError {
  return new RangeError(`log.${name} must be ${wanted}, not ${JSON.stringify(found) ?? "undefined"}`)
}

/** A setting that would break a promise. Nothing was sent. */
export class UnsafeSetting extends Error {
  readonly _tag = "UnsafeSetting"
  override readonly name = "UnsafeSetting"
  readonly setting: string
  readonly found: string
  readonly wanted: string

  constructor(unsafe: {
    readonly where: string
    readonly setting: string
    readonly found: unknown
    readonly wanted: string
    readonly why: string
    readonly accept?: Acceptance
  }) {
    const found = JSON.stringify(unsafe.found) ?? "not set"
    const accept =
      unsafe.accept === undefined ? "" : ` To run with it knowingly, accept ${JSON.stringify(unsafe.accept)}.`
    super(
      `${unsafe.where}: ${unsafe.setting} is ${found} and must be ${unsafe.wanted}: ${unsafe.why}.${accept}`,
    )
    this.setting = unsafe.setting
    this.found = found
    this.wanted = unsafe.wanted
  }
}

/** The stream that is one partition's log. */
export function logConfig(
  group: GroupName,
  partition: Partition,
  settings: LogSettings,
  metadata: Readonly<Record<string, string>>,
): Partial<StreamConfig> & { readonly name: string } {
  return {
    name: streamName(group, partition),
    subjects: [entriesSubject(group, partition)],
    ...ALWAYS,
    num_replicas: settings.copies,
    max_bytes: settings.maxBytes,
    max_msg_size: settings.maxEntryBytes,
    duplicate_window: 120e9,
    metadata: { ...metadata },
  } as Partial<StreamConfig> & { readonly name: string } // the constants below are members of the library's enums
}

/** Throws {@link UnsafeSetting} for the first setting of an existing stream that would break a promise. */
export function checkLog(
  config: StreamConfig,
  options: { readonly environment: Environment; readonly accept: ReadonlyArray<Acceptance> },
): void {
  const where = `stream ${config.name}`
  const found = config as unknown as Readonly<Record<string, unknown>> // its settings are compared by name
  for (const [setting, { wanted, why }] of Object.entries(REQUIRED)) {
    const value = found[setting]
    if (!wanted.includes(value))
      throw new UnsafeSetting({ where, setting, found: value, wanted: JSON.stringify(wanted[0]), why })
  }
  if (logIdentityIn(config.metadata).logId === "")
    throw new UnsafeSetting({
      where,
      setting: "metadata.log_id",
      found: config.metadata?.["log_id"],
      wanted: "a UUID",
      why: "without it a log that was deleted and made again cannot be told from the old one",
    })
  const { environment, accept } = options
  if (found["persist_mode"] === "async" && environment !== "development" && !accept.includes("sync-interval"))
    throw new UnsafeSetting({
      where,
      setting: "persist_mode",
      found: "async",
      wanted: '"default"',
      why: "otherwise entries are acknowledged before they are on a disk, whatever the server's sync_interval is",
      accept: "sync-interval",
    })
  if (
    config.num_replicas === 1 &&
    options.environment !== "development" &&
    !options.accept.includes("single-copy-log")
  )
    throw new UnsafeSetting({
      where,
      setting: "num_replicas",
      found: 1,
      wanted: "3 or 5",
      why: "the log is the only copy of what was promised, and one disk can fail",
      accept: "single-copy-log",
    })
}

/** How a server that may hold logs writes entries to disk: before it acknowledges them, or at intervals. */
export interface SyncSetting {
  readonly server: string
  /** Undefined where it answered, but did not say. */
  readonly always: boolean | undefined
  readonly version?: string | undefined
  readonly cluster?: string | undefined
}

interface SettingsAnswer {
  readonly server?: { readonly name?: string; readonly ver?: string; readonly cluster?: string }
  readonly data?: { readonly disabled?: boolean; readonly config?: { readonly sync_always?: boolean } }
  readonly error?: unknown
}

/** What every server with JetStream says of itself, or undefined where the account may not ask (infra/nats shows how to allow it). */
export async function readSyncSettings(
  connection: Connection,
): Promise<ReadonlyArray<SyncSetting> | undefined> {
  const settings: Array<SyncSetting> = []
  try {
    const answers = await connection.nats.requestMany("lockstep.settings", JSON.stringify({ config: true }), {
      strategy: "stall",
      maxWait: 1000,
      stall: 200,
    })
    for await (const answer of answers) {
      const { server = {}, data, error } = answer.json<SettingsAnswer>()
      // one without JetStream holds no log
      if (data?.disabled === true) continue
      const isKnown = error === undefined && data?.config !== undefined
      const always = isKnown ? data.config?.sync_always === true : undefined
      settings.push({
        server: server.name ?? "unknown",
        always,
        version: server.ver,
        cluster: server.cluster,
      })
    }
  } catch {
    return undefined
  }
  return settings.length === 0 ? undefined : settings
}

/** Except in development: throws {@link ServerTooOld} for a server of the cluster that is, whichever of them is connected to. */
export function checkVersions(
  settings: ReadonlyArray<SyncSetting> | undefined,
  environment: Environment,
): void {
  if (environment === "development") return
  for (const { server, version } of settings ?? [])
    if (version !== undefined && !isNewEnough(version)) throw new ServerTooOld(`${version} (${server})`)
}

/** Except in development: throws {@link UnsafeSetting} for a server that acknowledges entries before they are on its disk. */
export function checkSync(
  settings: ReadonlyArray<SyncSetting> | undefined,
  options: { readonly environment: Environment; readonly accept: ReadonlyArray<Acceptance> },
): void {
  if (options.environment === "development") return
  const unsafe = {
    setting: "jetstream.sync_interval",
    wanted: "always",
    why: "otherwise entries that were acknowledged in the last two minutes are lost at a power failure",
  }
  // first: to accept what cannot be read is not to accept what can
  const lax = settings?.find(({ always }) => always === false)
  if (lax !== undefined && !options.accept.includes("sync-interval"))
    throw new UnsafeSetting({
      ...unsafe,
      where: `server ${lax.server}`,
      found: "an interval",
      accept: "sync-interval",
    })
  if (options.accept.includes("unverified-sync-interval")) return
  const silent = settings?.find(({ always }) => always === undefined)
  if (settings !== undefined && silent === undefined) return
  throw new UnsafeSetting({
    ...unsafe,
    where: silent === undefined ? "the servers" : `server ${silent.server}`,
    found:
      silent === undefined
        ? "not readable with these credentials (infra/nats/production.conf shows the import that allows it)"
        : "not known: it answered without its settings",
    accept: "unverified-sync-interval",
  })
}

/** The settings of every log, whatever its size. */
const ALWAYS = {
  retention: "limits",
  storage: "file",
  discard: "new",
  max_age: 0,
  max_msgs: -1,
  max_msgs_per_subject: -1,
  deny_delete: true,
  deny_purge: false,
  allow_rollup_hdrs: false,
  allow_direct: false,
  mirror_direct: false,
  allow_msg_ttl: false,
}

const NEVER = [false, undefined] as const
const HOLES = "entries would go, or come, by themselves, and replicas could not agree on the log"
const REQUIRED: Readonly<Record<string, { readonly wanted: ReadonlyArray<unknown>; readonly why: string }>> =
  {
    retention: { wanted: ["limits"], why: HOLES },
    storage: { wanted: ["file"], why: "a log in memory is gone with its server" },
    discard: { wanted: ["new"], why: "a full log must refuse new entries, not forget old ones" },
    max_age: { wanted: [0, undefined], why: HOLES },
    max_msgs: { wanted: [-1, undefined], why: HOLES },
    max_msgs_per_subject: { wanted: [-1, undefined], why: HOLES },
    allow_rollup_hdrs: { wanted: NEVER, why: HOLES },
    allow_msg_ttl: { wanted: NEVER, why: HOLES },
    allow_msg_counter: { wanted: NEVER, why: HOLES },
    allow_msg_schedules: { wanted: NEVER, why: HOLES },
    deny_delete: { wanted: [true], why: "nobody may delete an entry" },
    allow_direct: {
      wanted: NEVER,
      why: "followers would answer reads of the log's end with old news",
    },
    mirror: { wanted: [undefined], why: "a mirror is not sequenced by its own consensus" },
    sources: { wanted: [undefined], why: "entries would come from elsewhere" },
    sealed: { wanted: NEVER, why: "a sealed log takes no entries" },
  }
