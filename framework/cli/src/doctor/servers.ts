import { type Connection, isSupportedServerVersion, SERVER_VERSION_MIN } from "@lockstep/nats"
import * as z from "zod"
import type { Manifest } from "../manifest/manifest.ts"
import type { DoctorFinding } from "./finding.ts"

/** The version and JetStream settings that a NATS server reports. */
export interface ServerReport {
  readonly name: string
  readonly version: string
  readonly syncsAlways: boolean
  /**
   * Storage limit for all streams on the server. Defaults to 75% of the disk space that was free at startup.
   */
  readonly storeBytesMax: number
  /**
   * How far the server's clock is at least ahead of this machine's clock, in milliseconds. Negative if the
   * server's clock is behind. The real difference may be larger in magnitude.
   */
  readonly clockAheadMs: number
}

const ServerReplySchema = z.object({
  server: z.object({ name: z.string(), ver: z.string(), time: z.string().transform(Date.parse) }),
  data: z.object({ config: z.object({ max_storage: z.number(), sync_always: z.boolean().default(false) }) }),
})

export async function requestServerReports(
  { nats }: Connection,
  { log }: Manifest,
): Promise<ReadonlyArray<ServerReport>> {
  const reports: Array<ServerReport> = []
  const [requestedAtMs, silent] = [Date.now(), new Set(log.servers.map(({ name }) => name))]
  for await (const answer of await nats.requestMany("lockstep.settings", "{}", { maxWait: 2000 })) {
    const { data: said } = ServerReplySchema.safeParse(answer.json())
    if (said === undefined) continue
    const [{ name, ver: version, time }, { config }] = [said.server, said.data]
    const clockAheadMs = Math.max(0, time - Date.now()) + Math.min(0, time - requestedAtMs)
    reports.push({
      name,
      version,
      syncsAlways: config.sync_always,
      storeBytesMax: config.max_storage,
      clockAheadMs,
    })
    if (silent.delete(name) && silent.size === 0) break
  }
  return reports
}

export function* checkServersReplied(
  { log }: Manifest,
  reports: ReadonlyArray<ServerReport>,
): Generator<DoctorFinding> {
  for (const { name, host } of log.servers)
    if (!reports.some((one) => one.name === name))
      yield {
        found: `server ${name} does not respond`,
        remedy: `start the NATS server on ${host}, and make sure the other servers can reach that server's routePort`,
      }
}

export const SERVER_UPGRADE_REMEDY = `install nats-server ${SERVER_VERSION_MIN} or newer, one server at a time`

export function* checkServerVersions(servers: ReadonlyArray<ServerReport>): Generator<DoctorFinding> {
  for (const { name, version } of servers)
    if (!isSupportedServerVersion(version))
      yield {
        found: `server ${name} runs nats-server ${version}, a version that can lose JetStream streams and their data`,
        remedy: SERVER_UPGRADE_REMEDY,
      }
}

export function* checkFsync(servers: ReadonlyArray<ServerReport>): Generator<DoctorFinding> {
  for (const { name, syncsAlways } of servers)
    if (!syncsAlways)
      yield {
        found: `server ${name} acknowledges entries before syncing them to disk`,
        remedy:
          "restart the server with jetstream { sync_interval: always }, as in the configuration from `lockstep render`",
      }
}
