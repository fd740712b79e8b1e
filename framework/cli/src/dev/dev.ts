import { randomUUID } from "node:crypto"
import { resolve } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { serveConsole } from "@lockstep/console"
import { type GatewayOptions, serveGateway } from "@lockstep/gateway"
import { type Server, startServer } from "@lockstep/nats"
import { type GroupOverview, type GroupsObserver, observeGroups } from "@lockstep/operator/readers"
import { Failure, errorMessageOf } from "@lockstep/operator/text"
import { DEV_SERVER_NAME } from "@lockstep/runtime"
import { sqlRunnerOf } from "../data/sql-process.ts"
import { startDevActivity } from "./dev-activity.ts"
import { shutdownSignal, print, printStderr } from "../subcommand.ts"
import { findActorsModule } from "./actors-module.ts"
import { formatBanner, formatGroups } from "./banner.ts"
import { EnvFiles, removeGroupSettings } from "./environment.ts"
import { DevStateFolder } from "./folder.ts"
import { PORT_FLAGS, type PortFlag, ReservedPorts } from "./ports.ts"
import { CANDIDATE_BUNDLE_FILE, Reloader } from "./reloader.ts"
import { DevReplicas } from "./replicas.ts"
import { chooseDefaultGroup } from "./saved-state.ts"
import { startDevTelemetry } from "./telemetry.ts"
import { readProjectManifest } from "./project-manifest.ts"
import { LOG_FOLDER, RUNNING_FILE, type RunningDev } from "../deployment/running-dev.ts"

interface DevOptions {
  readonly file: string | undefined
  readonly cors: boolean
  readonly fresh: boolean
  readonly port: number
  readonly pagePort: number
  readonly gatewayPort: number
  readonly tracePort: number
  readonly envFiles: ReadonlyArray<string>
  readonly inspect: boolean
  readonly inspectBrk: boolean
  readonly inspectPort: number
}

/**
 * Interval between checks for changed sources. Exited processes are restarted less often
 * (`RESTART_INTERVAL_MS`), so that a developer who kills one can see the effect.
 */
const WATCH_INTERVAL_MS = 100
const RESTART_INTERVAL_MS = 3000
const SECRET_FILE = "page-secret"
const RETRY_ADVICE = "fix the error, then run the same command again"

/** Runs `lockstep dev` until SIGINT or SIGTERM. */
export async function runDev(options: DevOptions): Promise<void> {
  const file = await findActorsModule(options.file)
  removeGroupSettings(process.env)
  const signal = shutdownSignal()
  await serve(file, options, signal).catch((cause: unknown) => {
    if (!signal.aborted)
      throw cause instanceof Failure ? cause : new Failure("failed", errorMessageOf(cause), RETRY_ADVICE)
  })
}

async function serve(file: string, options: DevOptions, signal: AbortSignal): Promise<never> {
  using folder = new DevStateFolder(resolve(file))
  const manifest = await readProjectManifest(folder.project)
  const envFiles = new EnvFiles(options.envFiles, folder.project)
  const reloader = new Reloader(resolve(file), envFiles, folder, signal)
  const needs = await reloader.prepare(manifest).catch((cause: unknown) => {
    throw new Failure("usage", `${file} cannot be loaded: ${errorMessageOf(cause)}`, RETRY_ADVICE)
  })
  using ports = new ReservedPorts()
  await ports.reserve(folder, wantedPortsOf(options))
  if (options.fresh) folder.clear([...PORT_FLAGS, SECRET_FILE, CANDIDATE_BUNDLE_FILE])
  const group = chooseDefaultGroup(folder, manifest?.group)
  await using server = await startServer({
    storeDir: folder.path(LOG_FOLDER),
    port: await ports.take("port"),
    config: serverConfigOf(group),
  })
  const servers = server.url
  await using observer = new DevGroupsObserver(servers)
  await using _ = await startDevTelemetry(envFiles, { servers, group })
  await using activity = await startDevActivity({ servers, port: await ports.take("trace-port") })
  await using page = await serveConsole({
    port: await ports.take("page-port"),
    secret: consoleSecretOf(folder),
    observer: { look: async () => (await observer.look()).map((one) => withProblem(one, reloader)) },
    operator: { servers },
    caller: { servers, group },
    sql: sqlRunnerOf(["--servers", servers, "--group", group]),
    activity,
  })
  const debugPort = await ports.take("inspect-port")
  const debug = debugPort === 0 ? undefined : { port: debugPort, waits: options.inspectBrk }
  await using replicas = new DevReplicas({
    servers,
    folder,
    count: needs.replicas,
    env: { ...activity.replicaEnv, LOCKSTEP_GROUP: group },
    debug,
    signal,
  })
  await reloader.start(replicas, needs).catch((cause: unknown) => {
    const next = `fix the error, or delete the saved state: lockstep dev ${file} --fresh`
    throw new Failure("failed", errorMessageOf(cause), next)
  })
  const connect = { servers, group, baggage: manifest?.gateway?.baggage ?? [] }
  await using gateway = await startGateway(connect, await ports.take("gateway-port"), options)
  const addresses = { servers, page: page.url, gateway: gateway.url }
  const followGroups = async (): Promise<void> => {
    const groups = namesOf(replicas)
    await Promise.all([observer.follow(groups), activity.follow(groups)])
    const running: RunningDev = { pid: process.pid, file: resolve(file), group, groups, ...addresses }
    folder.write(RUNNING_FILE, JSON.stringify(running))
  }
  await followGroups()
  print(formatBanner({ ...addresses, traces: activity.url, replicas, debug, folder, needs }))
  printStderr(`Ready in ${process.uptime().toFixed(1)} s. Watching ${file}; press Ctrl-C to stop.`)
  return await watch({ server, reloader, replicas, followGroups }, signal)
}

/** The secret outlasts a restart, like the port, so that an open page goes on. */
function consoleSecretOf(folder: DevStateFolder): string {
  const secret = folder.read(SECRET_FILE) || randomUUID()
  folder.write(SECRET_FILE, secret)
  return secret
}

function wantedPortsOf(options: DevOptions): ReadonlyMap<PortFlag, number> {
  const wanted = new Map<PortFlag, number>([
    ["port", options.port],
    ["page-port", options.pagePort],
    ["gateway-port", options.gatewayPort],
    ["trace-port", options.tracePort],
  ])
  const isDebugged = options.inspect || options.inspectBrk || options.inspectPort !== 0
  return isDebugged ? wanted.set("inspect-port", options.inspectPort) : wanted
}

function serverConfigOf(group: string): string {
  const name = group === "main" ? DEV_SERVER_NAME : `${DEV_SERVER_NAME}:${group}`
  // By default, the server disconnects a client that is paused in a debugger for a few minutes.
  return `server_name: "${name}"\nping_max: 100000`
}

async function startGateway(
  connect: GatewayOptions["connect"],
  port: number,
  { cors }: DevOptions,
): Promise<AsyncDisposable & { readonly url: string }> {
  const gateway = await serveGateway({ connect, callers: "open", port, origins: cors ? ["loopback"] : [] })
  // Ctrl-C has stopped the nats-server too, so calls in progress would wait for their deadlines.
  return { url: gateway.url, [Symbol.asyncDispose]: () => Promise.race([gateway.close(), sleep(500)]) }
}

interface Watched {
  readonly server: Server
  readonly reloader: Reloader
  readonly replicas: DevReplicas
  readonly followGroups: () => Promise<void>
}

/** Reloads changed code, and restarts processes that have exited. */
async function watch(
  { server, reloader, replicas, followGroups }: Watched,
  signal: AbortSignal,
): Promise<never> {
  for (let waitedMs = WATCH_INTERVAL_MS; ; waitedMs += WATCH_INTERVAL_MS) {
    await sleep(WATCH_INTERVAL_MS, undefined, { signal })
    const before = namesOf(replicas).join()
    await reloader.reload(replicas)
    if (namesOf(replicas).join() !== before) {
      await followGroups()
      print(formatGroups(replicas))
    }
    if (waitedMs % RESTART_INTERVAL_MS !== 0) continue
    await restartIfExited(server)
    replicas.restartExited(reloader.running)
  }
}

async function restartIfExited(server: Server): Promise<void> {
  try {
    process.kill(server.pid, 0)
  } catch {
    printStderr("nats-server exited. Restarting it.")
    await server.restart()
  }
}

function withProblem(overview: GroupOverview, { problem }: Reloader): GroupOverview {
  return problem === undefined ? overview : { ...overview, problems: [problem, ...overview.problems] }
}

function namesOf({ groups }: DevReplicas): ReadonlyArray<string> {
  return groups.map(({ group }) => group)
}

/** Observes the groups of `lockstep dev`, which a reload may add or remove. */
class DevGroupsObserver implements GroupsObserver {
  readonly #servers: string
  #observer: GroupsObserver | undefined
  #names: ReadonlyArray<string> = []

  constructor(servers: string) {
    this.#servers = servers
  }

  /** Switches to these groups, unless they are observed already. */
  async follow(names: ReadonlyArray<string>): Promise<void> {
    if (names.join() === this.#names.join()) return
    const before = this.#observer
    this.#observer = await observeGroups(
      names.map((group) => ({ servers: this.#servers, group, patienceMs: 1000 })),
    )
    this.#names = names
    await before?.[Symbol.asyncDispose]()
    await this.#observer.look() // the first poll subscribes to votes
  }

  async look(): Promise<ReadonlyArray<GroupOverview>> {
    if (this.#observer === undefined) throw new Error("The replicas are starting.")
    return this.#observer.look()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#observer?.[Symbol.asyncDispose]()
  }
}
