import type { GroupName, Partition } from "@lockstep/core"
import type { StreamConfig } from "@nats-io/jetstream"
import { type Connection, ServerTooOld } from "../connection/connection.ts"
import {
  isSupportedServerVersion,
  isUsableServerVersion,
  SERVER_VERSION_MIN,
} from "../connection/supported-version.mjs"
import { parseLogIdentity } from "../auth/signed-log.ts"
import { allEntriesSubject, streamName } from "../log/subjects.ts"

/**
 * The deployment environment. Production rejects unsafe settings that development allows. Any value other
 * than `"development"` is treated as production.
 */
export type Environment = "development" | "production"

/**
 * The name of an unsafe setting that an operator can explicitly accept in production.
 *
 * - `"single-copy-log"`: the log has one copy, so one disk failure loses acknowledged writes.
 * - `"sync-interval"`: the servers acknowledge entries before they reach disk.
 * - `"unverified-sync-interval"`: the servers' `sync_interval` cannot be read.
 * - `"old-server"`: a server is older than 2.15.4, so it can delete a log that it cannot open.
 * - `"other-engine"`: the replica executes although its JavaScript engine differs from the active build's.
 * - `"unverified-callers"`: an unsigned group trusts the `callerName` that a client claims.
 * - `"removed-class-data"`: a class is removed although it has data, which stays stored and unused.
 * - `"unrecorded-code"`: the replica repeats calls whose code an earlier version of Lockstep has not recorded.
 */
export type AcceptedRisk =
  | "single-copy-log"
  | "sync-interval"
  | "unverified-sync-interval"
  | "old-server"
  | "other-engine"
  | "unverified-callers"
  | "removed-class-data"
  | "unrecorded-code"

/** Size and replication of one partition's log. */
export interface LogSettings {
  /** Number of NATS servers that store each entry: 1 in development, 3 or 5 in production. */
  readonly copies: 1 | 3 | 5
  /** Maximum size of the log in bytes. A full log rejects new entries. */
  readonly maxBytes: number
  /** Maximum size of one entry in bytes. At least 8 KiB, and at most the servers' `max_payload`. */
  readonly maxEntryBytes: number
}

/**
 * Lowest allowed value of `maxEntryBytes`. An entry of this size can hold one command with its headers, or
 * the largest possible roster.
 */
const ENTRY_BYTES_MIN = 8 * 1024

/**
 * Throws a RangeError for invalid log settings. JetStream treats a non-numeric limit as unlimited, and too
 * small an entry limit would create a group that accepts no commands.
 */
export function checkLogSizes({ copies, maxBytes, maxEntryBytes }: LogSettings): void {
  if (![1, 3, 5].includes(copies)) throw invalidSizeError("copies", "1, 3 or 5", copies)
  if (!Number.isSafeInteger(maxBytes)) throw invalidSizeError("maxBytes", "an integer", maxBytes)
  if (!Number.isSafeInteger(maxEntryBytes) || maxEntryBytes < ENTRY_BYTES_MIN)
    throw invalidSizeError("maxEntryBytes", `an integer of at least ${ENTRY_BYTES_MIN}`, maxEntryBytes)
}

function invalidSizeError(name: keyof LogSettings, wanted: string, found: unknown): RangeError {
  return new RangeError(`log.${name} must be ${wanted}, not ${JSON.stringify(found) ?? "undefined"}`)
}

/**
 * A NATS server or stream setting would break a durability or consistency guarantee.
 *
 * Effect: Nothing was sent.
 *
 * Remedy: Change the setting to `wanted`. If the message names a risk that you are willing to take, add it to
 * the `accept` option instead.
 */
export class UnsafeSetting extends Error {
  readonly _tag = "UnsafeSetting"
  override readonly name = "UnsafeSetting"
  /** The name of the setting. */
  readonly setting: string
  /** The value that the unsafe setting currently has. */
  readonly found: string
  /** The value that the setting must have to be safe. */
  readonly wanted: string

  constructor(unsafe: {
    readonly where: string
    readonly setting: string
    readonly found: unknown
    readonly wanted: string
    readonly why: string
    readonly accept?: AcceptedRisk
  }) {
    const found = JSON.stringify(unsafe.found) ?? "not set"
    const inManifest = /sync-interval|old-server/.test(unsafe.accept ?? "")
      ? " In a manifest, that is existingCluster.accept."
      : ""
    const accept =
      unsafe.accept === undefined
        ? ""
        : ` To run despite this risk, add ${JSON.stringify(unsafe.accept)} to the \`accept\` option.${inManifest}`
    super(
      `Unsafe setting on ${unsafe.where}: ${unsafe.setting} is ${found} but must be ${unsafe.wanted}, because ${unsafe.why}.${accept}`,
    )
    this.setting = unsafe.setting
    this.found = found
    this.wanted = unsafe.wanted
  }
}

/** Returns the JetStream stream configuration for one partition's log. */
export function logStreamConfig(
  group: GroupName,
  partition: Partition,
  settings: LogSettings,
  metadata: Readonly<Record<string, string>>,
): Partial<StreamConfig> & { readonly name: string } {
  return {
    name: streamName(group, partition),
    subjects: [allEntriesSubject(group, partition)],
    ...FIXED_SETTINGS,
    num_replicas: settings.copies,
    max_bytes: settings.maxBytes,
    max_msg_size: settings.maxEntryBytes,
    duplicate_window: 120e9,
    metadata: { ...metadata },
  } as Partial<StreamConfig> & { readonly name: string } // the string constants match the library's enums
}

/**
 * Throws {@link UnsafeSetting} for the first stream setting that would break a durability or consistency
 * guarantee.
 */
export function checkLogConfig(
  config: StreamConfig,
  options: { readonly environment: Environment; readonly accept: ReadonlyArray<AcceptedRisk> },
): void {
  const where = `stream ${config.name}`
  const found = config as unknown as Readonly<Record<string, unknown>> // settings are looked up by name
  for (const [setting, { wanted, why }] of Object.entries(REQUIRED)) {
    const value = found[setting]
    if (!wanted.includes(value))
      throw new UnsafeSetting({ where, setting, found: value, wanted: JSON.stringify(wanted[0]), why })
  }
  if (parseLogIdentity(config.metadata).logId === "")
    throw new UnsafeSetting({
      where,
      setting: "metadata.log_id",
      found: config.metadata?.["log_id"],
      wanted: "a UUID",
      why: "replicas need the log's id to detect that the log was deleted and recreated",
    })
  const { environment, accept } = options
  if (found["persist_mode"] === "async" && environment !== "development" && !accept.includes("sync-interval"))
    throw new UnsafeSetting({
      where,
      setting: "persist_mode",
      found: "async",
      wanted: '"default"',
      why: "otherwise entries are acknowledged before they reach disk, regardless of the server's sync_interval",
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
      why: "a single disk failure would lose acknowledged writes",
      accept: "single-copy-log",
    })
}

/**
 * One JetStream server's fsync setting: whether it syncs before acknowledging an entry, or only periodically.
 */
interface ServerFsyncSetting {
  readonly server: string
  /** True for `sync_interval: always`. Undefined if the server replied without its configuration. */
  readonly always: boolean | undefined
  readonly version?: string | undefined
  readonly cluster?: string | undefined
}

interface SettingsReply {
  readonly server?: { readonly name?: string; readonly ver?: string; readonly cluster?: string }
  readonly data?: { readonly disabled?: boolean; readonly config?: { readonly sync_always?: boolean } }
  readonly error?: unknown
}

/**
 * Queries the fsync setting and version of every JetStream server. Returns undefined if the account may not
 * query them; infra/nats shows how to allow it.
 */
export async function readFsyncSettings(
  connection: Connection,
): Promise<ReadonlyArray<ServerFsyncSetting> | undefined> {
  const settings: Array<ServerFsyncSetting> = []
  try {
    const request = JSON.stringify({ config: true, domain: connection.jetStreamDomain })
    const answers = await connection.nats.requestMany("lockstep.settings", request, {
      strategy: "stall",
      maxWait: 10_000, // silence stops a replica in production, and servers are slow while they all start
      stall: 200,
    })
    for await (const answer of answers) {
      const { server = {}, data, error } = answer.json<SettingsReply>()
      // A server without JetStream holds no logs.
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

/**
 * Throws {@link ServerTooOld} or {@link UnsafeSetting} if any server in the cluster is too old. Without
 * `settings`, only the connected server's version is known. Does nothing in development.
 */
export function checkServerVersions(
  { nats: { info } }: Connection,
  settings: ReadonlyArray<ServerFsyncSetting> | undefined,
  options: { readonly environment: Environment; readonly accept: ReadonlyArray<AcceptedRisk> },
): void {
  if (options.environment === "development") return
  const connected = info?.jetstream === true ? [{ server: info.server_name, version: info.version }] : []
  for (const { server, version } of settings ?? connected) {
    if (version === undefined || isSupportedServerVersion(version)) continue
    if (!isUsableServerVersion(version)) throw new ServerTooOld(`${version} (${server})`)
    if (!options.accept.includes("old-server"))
      throw new UnsafeSetting({
        where: `server ${server}`,
        setting: "version",
        found: version,
        wanted: `${SERVER_VERSION_MIN} or newer`,
        why: "an older nats-server deletes a log that it cannot open, and can lose entries at a power failure",
        accept: "old-server",
      })
  }
}

/**
 * Throws {@link UnsafeSetting} if a server acknowledges entries before they reach disk, or if its setting
 * cannot be read. Does nothing in development.
 */
export function checkFsyncSettings(
  settings: ReadonlyArray<ServerFsyncSetting> | undefined,
  options: { readonly environment: Environment; readonly accept: ReadonlyArray<AcceptedRisk> },
): void {
  if (options.environment === "development") return
  const unsafe = {
    setting: "jetstream.sync_interval",
    wanted: "always",
    why: "otherwise a power failure can lose the last two minutes of acknowledged entries",
  }
  // Check this first: accepting an unverified setting does not accept one that is known to be unsafe.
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
    where: silent === undefined ? "the NATS servers" : `server ${silent.server}`,
    found:
      silent === undefined
        ? "unknown (this NATS user cannot read server settings; to grant access, copy the account import from infra/nats/production.conf or from `lockstep permissions`)"
        : "unknown (the NATS server's status reply did not include this setting)",
    accept: "unverified-sync-interval",
  })
}

/** Stream settings shared by every log, regardless of its size. */
const FIXED_SETTINGS = {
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

const DISABLED = [false, undefined] as const
const WHY_ENTRIES_MUST_NOT_CHANGE =
  "otherwise the server could add or remove entries by itself, and replicas would disagree about the log"
const REQUIRED: Readonly<Record<string, { readonly wanted: ReadonlyArray<unknown>; readonly why: string }>> =
  {
    retention: { wanted: ["limits"], why: WHY_ENTRIES_MUST_NOT_CHANGE },
    storage: { wanted: ["file"], why: "an in-memory log is lost when its server stops" },
    discard: { wanted: ["new"], why: "a full log must reject new entries instead of discarding old ones" },
    max_age: { wanted: [0, undefined], why: WHY_ENTRIES_MUST_NOT_CHANGE },
    max_msgs: { wanted: [-1, undefined], why: WHY_ENTRIES_MUST_NOT_CHANGE },
    max_msgs_per_subject: { wanted: [-1, undefined], why: WHY_ENTRIES_MUST_NOT_CHANGE },
    allow_rollup_hdrs: { wanted: DISABLED, why: WHY_ENTRIES_MUST_NOT_CHANGE },
    allow_msg_ttl: { wanted: DISABLED, why: WHY_ENTRIES_MUST_NOT_CHANGE },
    allow_msg_counter: { wanted: DISABLED, why: WHY_ENTRIES_MUST_NOT_CHANGE },
    allow_msg_schedules: { wanted: DISABLED, why: WHY_ENTRIES_MUST_NOT_CHANGE },
    deny_delete: { wanted: [true], why: "deleting an entry would leave a gap in the log" },
    allow_direct: {
      wanted: DISABLED,
      why: "otherwise a lagging NATS server could answer reads and omit the newest log entries",
    },
    mirror: {
      wanted: [undefined],
      why: "a mirror only copies another stream, and cannot accept and order new entries itself",
    },
    sources: { wanted: [undefined], why: "otherwise entries from other streams would enter the log" },
    sealed: { wanted: DISABLED, why: "a sealed stream accepts no new entries" },
  }
