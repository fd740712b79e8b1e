import { once } from "node:events"
import { statSync } from "node:fs"
import { type AddressInfo, createServer } from "node:net"
import { relative, resolve, sep } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { type Server, startServer } from "@lockstep/nats"
import { Failure, errorMessageOf } from "../failure.ts"
import { serveStatusPage } from "../page/server.ts"
import type { GroupOverview } from "../status/observer.ts"
import { shutdownSignal, print, printStderr } from "../subcommand.ts"
import { DevStateFolder } from "./folder.ts"
import { DevGroupsObserver } from "./groups-observer.ts"
import type { GroupRequirements } from "./probe.ts"
import { LAST_WORKING_BUNDLE_FILE, CANDIDATE_BUNDLE_FILE, Reloader } from "./reloader.ts"
import { type DevGroup, DevReplicas } from "./replicas.ts"
import { RUNNING_FILE, type RunningDev } from "./running.ts"

interface DevOptions {
  readonly file: string
  readonly fresh: boolean
  readonly port: number
  readonly pagePort: number
}

/**
 * Interval between checks for changed sources. Exited processes are restarted less often
 * (`RESTART_INTERVAL_MS`), so that a developer who kills one can see the effect.
 */
const WATCH_INTERVAL_MS = 100
const RESTART_INTERVAL_MS = 3000
const RETRY_ADVICE = "fix the error, then run the same command again"

/** Runs `lockstep dev` until SIGINT or SIGTERM. */
export async function runDev(options: DevOptions): Promise<void> {
  if (statSync(options.file, { throwIfNoEntry: false })?.isFile() !== true)
    throw new Failure(
      "usage",
      `file ${options.file} does not exist.`,
      "create a module that exports `actors` (docs/guides/dev.md)",
    )
  // environment settings for a real group must not affect the development group
  for (const name of Object.keys(process.env))
    if (/^LOCKSTEP_(?!CACHE_DIR|NATS_|DETERMINISM|TRACE_KEYS)/.test(name))
      Reflect.deleteProperty(process.env, name)
  const signal = shutdownSignal()
  await serve(options, signal).catch((cause: unknown) => {
    if (!signal.aborted)
      throw cause instanceof Failure ? cause : new Failure("failed", errorMessageOf(cause), RETRY_ADVICE)
  })
}

async function serve(options: DevOptions, signal: AbortSignal): Promise<never> {
  const { file } = options
  using folder = new DevStateFolder(resolve(file))
  const reloader = new Reloader(resolve(file), folder, signal)
  const needs = await reloader.prepare().catch((cause: unknown) => {
    throw new Failure("usage", `${file} cannot be loaded: ${errorMessageOf(cause)}`, RETRY_ADVICE)
  })
  const port = await choosePort(folder, "port", options.port)
  const pagePort = await choosePort(folder, "page-port", options.pagePort)
  if (options.fresh) folder.clear(["port", "page-port", CANDIDATE_BUNDLE_FILE])
  await using server = await startServer({ storeDir: folder.path("log"), port, config: "server_name: dev" })
  await using observer = new DevGroupsObserver(server.url)
  using page = await serveStatusPage(
    { look: async () => (await observer.look()).map((one) => withProblem(one, reloader)) },
    pagePort,
  )
  await using replicas = new DevReplicas(server.url, folder, needs.replicas, signal)
  await reloader.start(replicas, needs).catch((cause: unknown) => {
    throw new Failure(
      "failed",
      errorMessageOf(cause),
      `fix the error, or delete the saved state: lockstep dev ${file} --fresh`,
    )
  })
  const announce = async (): Promise<void> => {
    const groups = namesOf(replicas.groups)
    await observer.follow(groups)
    const running: RunningDev = {
      pid: process.pid,
      file: resolve(file),
      servers: server.url,
      groups,
      page: page.url,
    }
    folder.write(RUNNING_FILE, JSON.stringify(running))
  }
  await announce()
  print(formatBanner({ servers: server.url, page: page.url, folder, needs, groups: formatGroups(replicas) }))
  printStderr(`Ready in ${process.uptime().toFixed(1)} s. Watching ${file}; press Ctrl-C to stop.`)
  for (let waitedMs = WATCH_INTERVAL_MS; ; waitedMs += WATCH_INTERVAL_MS) {
    await sleep(WATCH_INTERVAL_MS, undefined, { signal })
    const before = replicas.groups
    await reloader.reload(replicas)
    if (replicas.groups !== before && namesOf(replicas.groups).join() !== namesOf(before).join()) {
      await announce()
      print(formatGroups(replicas))
    }
    if (waitedMs % RESTART_INTERVAL_MS !== 0) continue
    await restartIfExited(server)
    await replicas.restartExited(LAST_WORKING_BUNDLE_FILE)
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

/**
 * Returns the requested port. If none was requested, reuses the previous run's port when it is free, so that
 * clients and an open status page keep working.
 */
async function choosePort(folder: DevStateFolder, flag: string, wanted: number): Promise<number> {
  const port = await tryPort(wanted || Number(folder.read(flag) ?? 0)).catch((cause: unknown) => {
    if (wanted === 0) return tryPort(0)
    throw new Failure(
      "refused",
      `port ${wanted} cannot be used: ${errorMessageOf(cause)}`,
      `choose another port with --${flag}`,
    )
  })
  folder.write(flag, String(port))
  return port
}

async function tryPort(port: number): Promise<number> {
  const server = createServer().listen(port, "127.0.0.1")
  await once(server, "listening")
  const address = server.address() as AddressInfo // a TCP server
  await once(server.close(), "close")
  return address.port
}

function namesOf(groups: ReadonlyArray<DevGroup>): ReadonlyArray<string> {
  return groups.map(({ group }) => group)
}

/** Returns one line for each group. With several groups, each line also lists the classes. */
function formatGroups({ groups, names }: DevReplicas): string {
  return groups
    .map(
      ({ group, mode, classes }) =>
        `group    ${group}: ${mode} on ${names.length} replicas${groups.length > 1 ? `, for ${classes.join(", ")}` : ""}`,
    )
    .join("\n")
}

function formatBanner({
  groups,
  servers,
  page,
  folder,
  needs,
}: {
  readonly groups: string
  readonly servers: string
  readonly page: string
  readonly folder: DevStateFolder
  readonly needs: GroupRequirements
}): string {
  const module = `./${relative(".", folder.path(LAST_WORKING_BUNDLE_FILE)).replaceAll(sep, "/")}`
  return [
    groups,
    `servers  ${servers}`,
    `page     ${page}`,
    `state    ${relative(".", folder.root)}`,
    "",
    `  import { connect } from "lockstep"`,
    `  import { ${needs.exported.join(", ") || "actors"} } from ${JSON.stringify(module)}`,
    `  const client = await connect({ servers: "${servers}" })`,
    "",
  ].join("\n")
}
