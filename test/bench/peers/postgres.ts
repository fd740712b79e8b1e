import { execFileSync } from "node:child_process"
import { chown, mkdir, realpath, writeFile } from "node:fs/promises"
import { dirname, join } from "node:path"
import { Pool } from "pg"
import type { Peer } from "../contender.ts"
import { findFreePorts } from "@lockstep/nats"
import { findProgram, startProgram, versionOf } from "./program.ts"

const CONNECTIONS = 32
/** PostgreSQL refuses to run as root, so root runs it as `nobody`. */
const USER = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : undefined

const ADD = `insert into counters (key, value) values ($1, 1)
  on conflict (key) do update set value = counters.value + 1 returning value`

/** One row per key, on one server. Each add is a transaction that is on disk before it is acknowledged. */
export async function startPostgres(folder: string): Promise<Peer> {
  const server = await startPostgresServers(folder, {
    standbys: 0,
    settings: { max_connections: CONNECTIONS + 8 },
  })
  const pool = openPool(server.port, CONNECTIONS)
  await pool.query("create table counters (key text primary key, value bigint not null)")
  return {
    name: "PostgreSQL: insert … on conflict",
    terms: {
      synced: "each write",
      copies: 1,
      executed: 1,
      takesTurns: true,
      about: `${server.version}, no standby, synchronous_commit on; ${CONNECTIONS} connections, a prepared statement`,
    },
    counter: (key) => async () => {
      const { rows } = await pool.query<{ readonly value: string }>({ name: "add", text: ADD, values: [key] })
      return Number(rows[0]?.value)
    },
    async [Symbol.asyncDispose]() {
      await pool.end()
      await server[Symbol.asyncDispose]()
    },
  }
}

export interface PostgresServers extends AsyncDisposable {
  readonly version: string
  /** The primary's port, on loopback. */
  readonly port: number
  /** The primary first. */
  readonly pids: ReadonlyArray<number>
}

/** Starts a primary. If it has a standby, each commit also waits for the standby's disk. */
export async function startPostgresServers(
  folder: string,
  { standbys, settings }: { readonly standbys: 0 | 1; readonly settings: Settings },
): Promise<PostgresServers> {
  await using stack = new AsyncDisposableStack()
  const command = await realpath(findProgram("postgres"))
  const cwd = join(folder, "postgres")
  await mkdir(cwd)
  if (USER !== undefined) await chown(cwd, USER.uid, USER.gid)
  const args = ["-D", "primary", "-U", "bench", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync"]
  execFileSync(join(dirname(command), "initdb"), args, { cwd, ...USER })
  // A copy of a stopped server is a valid base backup.
  if (standbys > 0) execFileSync("cp", ["-a", "primary", "standby"], { cwd, ...USER })
  const start = async (name: string, more: Settings) =>
    stack.use(await startServer(command, join(cwd, name), { ...settings, ...more }))
  const { port, pid } = await start("primary", { synchronous_standby_names: standbys > 0 ? "*" : "" })
  const pids = [pid]
  if (standbys > 0) {
    await writeFile(join(cwd, "standby/standby.signal"), "")
    pids.push((await start("standby", { primary_conninfo: `host=127.0.0.1 port=${port} user=bench` })).pid)
  }
  const resources = stack.move()
  const version = versionOf(command, /\(PostgreSQL\) (\S+)/)
  return { version, port, pids, [Symbol.asyncDispose]: () => resources.disposeAsync() }
}

type Settings = Readonly<Record<string, string | number>>

async function startServer(command: string, dir: string, more: Settings) {
  const [port = 0] = await findFreePorts(1)
  const settings = {
    port,
    listen_addresses: "127.0.0.1",
    unix_socket_directories: "",
    fsync: "on",
    synchronous_commit: "on",
    ...more,
  }
  const pool = openPool(port, 1)
  const server = await startProgram({
    command,
    args: ["-D", dir, ...Object.entries(settings).flatMap(([name, value]) => ["-c", `${name}=${value}`])],
    ...USER,
    // Stops immediately, but also stops the server's child processes.
    signal: "SIGQUIT",
    ready: async () => (await pool.query("select 1")).rowCount === 1,
  })
  await pool.end()
  return { ...server, port }
}

export type Isolation = "read committed" | "serializable"

/** Opens a pool that keeps its connections. */
export function openPool(port: number, connections: number, isolation: Isolation = "read committed"): Pool {
  const login = { host: "127.0.0.1", port, user: "bench", password: "", database: "postgres" }
  const options = `-c default_transaction_isolation=${isolation.replace(" ", "\\ ")}`
  const pool = new Pool({ ...login, options, max: connections, min: connections, idleTimeoutMillis: 0 })
  return pool.on("error", () => undefined) // idle connections fail when the server stops
}
