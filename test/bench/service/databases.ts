import { readFileSync } from "node:fs"
import { transformSync } from "rolldown/utils"
import { type DeployedGroup, startDeployedGroup } from "../deployed-group.ts"
import { type Isolation, openPool, startPostgresServers } from "../peers/postgres.ts"
import { startRestateService } from "../peers/restate.ts"
import { SCHEMA } from "./sql.ts"
import type { Backend } from "./web-server.ts"

export interface Database extends AsyncDisposable {
  readonly about: string
  /** The ways to use it, by their names in the table. */
  readonly backends: Readonly<Record<string, Backend>>
  /** The processes that execute operations, and those that only store them. */
  readonly pids: Readonly<Record<"execution" | "storage", ReadonlyArray<number>>>
}

export const DEPLOYED =
  "a deployed group: state machine, f = 1, signed; three servers with TLS, each entry synced"

/** Each function starts a database for a class of `classes.ts`. */
export const DATABASES: Readonly<Record<string, (type: string, folder: string) => Promise<Database>>> = {
  async Lockstep(type) {
    const group = await deploy(type)
    const backend = { _tag: "Lockstep", module: group.module, caller: group.caller } as const
    return {
      ...group,
      about: DEPLOYED,
      backends: {
        Lockstep: { ...backend, options: {} },
        "Lockstep, eventual reads": { ...backend, options: { reads: "eventual" } },
      },
      pids: { execution: group.replicaPids, storage: group.serverPids },
    }
  },

  async PostgreSQL(type, folder) {
    const settings = {
      shared_buffers: "256MB",
      max_wal_size: "4GB",
      checkpoint_timeout: "30min",
      max_connections: 128,
      log_min_messages: "fatal", // A log line for each conflict would slow the server.
    }
    const servers = await startPostgresServers(folder, { standbys: 1, settings })
    const { port, pids, version } = servers
    const pool = openPool(port, 1)
    await pool.query(SCHEMA)
    await pool.end()
    const poolOf = (connections: number, isolation: Isolation): Backend => ({
      _tag: "Postgres",
      port,
      connections,
      isolation,
    })
    return {
      ...servers,
      about: `${version}, a synchronous standby, no TLS, all data in shared buffers; one prepared statement per request`,
      backends:
        type === "Customer"
          ? {
              // Fewer connections cause fewer conflicts.
              "PostgreSQL, pool of 4": poolOf(4, "serializable"),
              "PostgreSQL, pool of 16": poolOf(16, "serializable"),
              "PostgreSQL, pool of 64": poolOf(64, "serializable"),
              "READ COMMITTED, pool of 16": poolOf(16, "read committed"),
            }
          : {
              "PostgreSQL, pool of 16": poolOf(16, "read committed"),
              "PostgreSQL, pool of 64": poolOf(64, "read committed"),
            },
      pids: { execution: pids.slice(0, 1), storage: pids.slice(1) },
    }
  },

  async Restate(type, folder) {
    const restate = await startRestateService(folder, "../service/restate-objects.ts", [])
    return {
      ...restate,
      backends: { Restate: { _tag: "Restate", port: restate.port, type } },
      pids: { execution: [restate.servicePid], storage: [restate.serverPid] },
    }
  },

  async "No database"(type) {
    return {
      about: "plain objects in the web server, which shows the highest rate that any database could reach",
      backends: { "No database": { _tag: "Memory", type } },
      pids: { execution: [], storage: [] },
      async [Symbol.asyncDispose]() {},
    }
  },
}

/** Deploys a class of `classes.ts`, with this or another checkout. */
export function deploy(type: string, checkout?: string): Promise<DeployedGroup> {
  return startDeployedGroup(moduleOf(type), checkout)
}

/** Returns the source of a module that exports a class of `classes.ts` in `actors`. */
export function moduleOf(type: string): string {
  const { code } = transformSync("classes.ts", readFileSync(new URL("classes.ts", import.meta.url), "utf8"), {
    tsconfig: false,
  })
  return `${code}\nexport const actors = [replicate(${type})]\n`
}
