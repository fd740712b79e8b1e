import { type ChildProcess, spawn, spawnSync } from "node:child_process"
import { randomBytes } from "node:crypto"
import { existsSync, readdirSync, rmSync } from "node:fs"
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import which from "which"
import { DEVELOPMENT_CONFIG, DEVELOPMENT_SERVER_NAME } from "./development.ts"
import { killOnParentExit } from "./kill-on-parent-exit.ts"
import { findFreePorts } from "./free-ports.ts"
import { obtainServerBinary, userCacheDir } from "./server-binary.mjs"
import { chosenServerPath, findBinaryProblem, findVersionProblem, serverFileName } from "./server-version.mjs"
import { SERVER_VERSION_MIN } from "../connection/supported-version.mjs"

/** A nats-server child process for development and tests. */
export interface Server extends AsyncDisposable {
  /** The URL that clients connect to. */
  readonly url: string
  /** The server's process id. */
  readonly pid: number
  /**
   * Sends a signal to the server (default: SIGKILL). Resolves immediately for SIGSTOP and SIGCONT, otherwise
   * once the process has exited. Windows has neither of these two signals, so the call rejects there.
   */
  kill(signal?: NodeJS.Signals): Promise<void>
  /** Restarts the server with the same port and store, killing it first if it is still running. */
  restart(): Promise<void>
  /** Kills the server and removes its store directory if that is temporary. */
  stop(): Promise<void>
}

/** Options for {@link startServer}. */
export interface ServerOptions {
  /** The JetStream store directory. Default: a temporary directory. */
  readonly storeDir?: string
  /**
   * The JetStream `sync_interval`. Default: `"always"`, so that acknowledged entries survive a power failure.
   */
  readonly syncInterval?: string
  /** The client port. Default: a free port. */
  readonly port?: number
  /**
   * A nats-server configuration file that replaces the development configuration. It should read its store
   * directory from `NATS_STORE`. Its address and port are overridden. If it sets `server_name`, replicas treat the
   * server as production.
   */
  readonly configFile?: string
  /** Environment variables that the configuration refers to. */
  readonly env?: Readonly<Record<string, string>>
  /** Extra lines to append to the nats-server configuration. */
  readonly config?: string
}

/**
 * No supported nats-server binary could be found or installed.
 *
 * Effect: No server was started.
 *
 * Remedy: Install nats-server as the message explains, or set `NATS_SERVER` to the path of a binary.
 */
export class NatsServerMissing extends Error {
  readonly _tag = "NatsServerMissing"
  override readonly name = "NatsServerMissing"
}

/**
 * Returns the path of an installed, supported nats-server, looking at `NATS_SERVER`, the workspace cache and
 * PATH. Unlike {@link startServer}, never installs one: throws {@link NatsServerMissing} instead.
 */
export function findServerBinary(): string {
  const found = candidatePaths().find((file) => existsSync(file) && isSupportedBinary(file))
  if (found !== undefined) return found
  const given = process.env["NATS_SERVER"]
  const tried = given ? `NATS_SERVER=${given}` : `NATS_SERVER, ${CACHE_FOLDER}/${serverFileName()}, PATH`
  throw new NatsServerMissing(
    `nats-server ${SERVER_VERSION_MIN} or newer was not found (tried ${tried}). Install it, for example with "go install github.com/nats-io/nats-server/v2@latest", then put it on PATH or set NATS_SERVER to its path. In the Lockstep repository, run "npm run setup:nats".`,
  )
}

/**
 * Like {@link findServerBinary}, but falls back to the user's cache and installs a binary there if necessary.
 */
async function findOrInstallBinary(): Promise<string> {
  for (const file of candidatePaths()) if ((await findBinaryProblem(file)) === undefined) return file
  const obtained = await obtainServerBinary({ cache: userCacheDir() })
  if (obtained._tag === "Missing") throw new NatsServerMissing(obtained.detail)
  return obtained.file
}

/** Paths to search for nats-server, in order. If `NATS_SERVER` is set, it is the only candidate. */
function candidatePaths(): ReadonlyArray<string> {
  const chosen = chosenServerPath()
  if (chosen !== undefined) return [chosen]
  const caches = [process.cwd(), import.meta.dirname]
    .flatMap(ancestors)
    .map((dir) => join(dir, CACHE_FOLDER, serverFileName()))
  const onPath = which.sync("nats-server", { all: true, nothrow: true }) ?? []
  return [...caches, ...onPath]
}

/**
 * Starts a nats-server on loopback, with file-backed JetStream.
 *
 * If no supported version is found, first installs one into the user's cache (or `LOCKSTEP_CACHE_DIR`) and
 * logs progress to stderr. It tries Debian's signed packages, the official releases, then `go install`. Set
 * `LOCKSTEP_NATS_RELEASES` to a mirror of the releases, or to `off`. Rejects with {@link NatsServerMissing}
 * if every source fails.
 *
 * @example
 * ```ts
 * import { startServer } from "lockstep/develop"
 *
 * const server = await startServer()
 * console.log(server.url) // nats://127.0.0.1:<port>
 * await server.stop()
 * ```
 */
export async function startServer(options: ServerOptions = {}): Promise<Server> {
  const program = await findOrInstallBinary()
  const directory = await mkdtemp(join(tmpdir(), "lockstep-nats-"))
  const storeDir = options.storeDir ?? join(directory, "store")
  const [port = 0] = options.port === undefined ? await findFreePorts(1) : [options.port]
  const base =
    options.configFile === undefined
      ? DEVELOPMENT_CONFIG.replace(
          "sync_interval: always",
          `sync_interval: ${options.syncInterval ?? "always"}`,
        )
      : `server_name: ${DEVELOPMENT_SERVER_NAME}\n${await readFile(options.configFile, "utf8")}`
  const config = `${base}\n${options.config ?? ""}\n`
  // nats-server rejects a store directory that is set both by flag and in the configuration file.
  const flags = options.configFile === undefined ? ["-sd", storeDir] : []
  const env = { NATS_PORT: String(port), NATS_STORE: storeDir, ...options.env }
  const server = new ServerProcess({ program, config, port, directory, flags, env })
  try {
    await server.restart()
  } catch (cause) {
    await server.stop()
    throw cause
  }
  return server
}

/** A local cluster of three or more nats-servers that replicate JetStream streams. */
export interface Cluster extends AsyncDisposable {
  readonly servers: ReadonlyArray<Server>
  readonly urls: ReadonlyArray<string>
  stop(): Promise<void>
}

/**
 * Starts a NATS cluster on loopback with `nodes` servers (default: 3). A custom `configFile` reads the node
 * addresses and the routes' password from environment variables, as infra/nats/production.conf does.
 */
export async function startCluster(
  options: ServerOptions & { readonly nodes?: number } = {},
): Promise<Cluster> {
  const ports = await findFreePorts(options.nodes ?? 3)
  const password = `p${randomBytes(16).toString("hex")}` // a configuration reads a leading digit as a number
  const routes = ports.map((port) => `nats://route:${password}@127.0.0.1:${port}`)
  const list = routes.map((route) => JSON.stringify(route)).join(", ")
  const servers = await Promise.all(
    ports.map((port, node) =>
      startServer({
        ...options,
        ...(options.configFile === undefined && {
          config: `server_name: n${node}\ncluster { name: ${DEVELOPMENT_SERVER_NAME}, host: "127.0.0.1", port: ${port}, authorization { user: route, password: ${password}, timeout: 5 }, routes: [${list}] }\n${options.config ?? ""}`,
        }),
        env: {
          NATS_NAME: `n${node}`,
          NATS_HOST: "127.0.0.1",
          NATS_CLUSTER_HOST: "127.0.0.1",
          NATS_CLUSTER_PORT: String(port),
          NATS_PASSWORD_ROUTE: password,
          ...Object.fromEntries(routes.map((route, i) => [`NATS_ROUTE_${i}`, route])),
          ...options.env,
        },
      }),
    ),
  )
  const stop = async (): Promise<void> => {
    await Promise.all(servers.map((server) => server.stop()))
  }
  return { servers, urls: servers.map((server) => server.url), stop, [Symbol.asyncDispose]: stop }
}

const CACHE_FOLDER = ".cache/nats-server"
const START_MS_MAX = 15_000

class ServerProcess implements Server {
  readonly #program: string
  readonly #config: string
  readonly #port: number
  readonly #directory: string
  readonly #flags: ReadonlyArray<string>
  readonly #env: Readonly<Record<string, string>>
  #child: ChildProcess | undefined
  #log = ""

  constructor(options: {
    readonly program: string
    readonly config: string
    readonly port: number
    readonly directory: string
    readonly flags: ReadonlyArray<string>
    readonly env: Readonly<Record<string, string>>
  }) {
    this.#program = options.program
    this.#config = options.config
    this.#port = options.port
    this.#directory = options.directory
    this.#flags = options.flags
    this.#env = options.env
  }

  get url(): string {
    return `nats://127.0.0.1:${this.#port}`
  }

  get pid(): number {
    return this.#child?.pid ?? 0
  }

  async restart(): Promise<void> {
    await this.kill("SIGKILL")
    for (const stale of this.#portsFiles()) rmSync(join(this.#directory, stale))
    const file = join(this.#directory, "server.conf")
    await writeFile(file, `${this.#config}\n`)
    const address = ["-a", "127.0.0.1", "-p", String(this.#port), "--ports_file_dir", this.#directory]
    const child = spawn(this.#program, ["-c", file, ...address, ...this.#flags], {
      stdio: ["ignore", "ignore", "pipe"],
      env: { ...process.env, ...this.#env },
    })
    this.#child = child
    this.#log = ""
    child.stderr.on("data", (chunk: Buffer) => (this.#log = `${this.#log}${chunk.toString()}`.slice(-4000)))
    killOnParentExit(child, this.#directory)
    await this.#waitUntilReady(child)
  }

  async kill(signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    const child = this.#child
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return
    const exited = new Promise((resolve) => child.once("exit", resolve))
    child.kill(signal)
    if (signal !== "SIGSTOP" && signal !== "SIGCONT") await exited
  }

  async stop(): Promise<void> {
    await this.kill("SIGKILL")
    await rm(this.#directory, { recursive: true, force: true, maxRetries: 10 }) // Windows frees files late
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop()
  }

  /** Waits for the ports file, which the server writes once it is listening. */
  async #waitUntilReady(child: ChildProcess): Promise<void> {
    const deadline = performance.now() + START_MS_MAX
    while (this.#portsFiles().length === 0) {
      if (child.exitCode !== null || child.signalCode !== null || performance.now() > deadline)
        throw new Error(`nats-server failed to start. Its last log lines:\n${this.#log}`)
      await sleep(10)
    }
  }

  /** A ports file is named after the binary and its process id. A wrapper script may hide both. */
  #portsFiles(): ReadonlyArray<string> {
    return existsSync(this.#directory)
      ? readdirSync(this.#directory).filter((name) => name.endsWith(".ports"))
      : []
  }
}

function ancestors(directory: string): ReadonlyArray<string> {
  const parent = dirname(directory)
  return parent === directory ? [directory] : [directory, ...ancestors(parent)]
}

function isSupportedBinary(file: string): boolean {
  const { stdout } = spawnSync(file, ["--version"], { encoding: "utf8" })
  return findVersionProblem(stdout ?? "") === undefined
}
