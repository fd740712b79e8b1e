import { once } from "node:events"
import { statSync } from "node:fs"
import { type AddressInfo, createServer } from "node:net"
import { relative, resolve, sep } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { type Server, startServer } from "@lockstep/nats"
import { Failure, reasonOf } from "../failure.ts"
import { servePage } from "../page/server.ts"
import { observe, type Overview } from "../status/observer.ts"
import { interruption, print, tell } from "../verb.ts"
import { Folder } from "./folder.ts"
import type { Needs } from "./probe.ts"
import { ACCEPTED, CANDIDATE, Reloader } from "./reloader.ts"
import { Replicas } from "./replicas.ts"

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
const WATCH_MS = 100
const REVIVE_MS = 3000
const AGAIN = "fix the error, then run the same command again"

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
  const signal = interruption()
  await serve(options, signal).catch((cause: unknown) => {
    if (!signal.aborted)
      throw cause instanceof Failure ? cause : new Failure("failed", reasonOf(cause), AGAIN)
  })
}

async function serve(options: DevOptions, signal: AbortSignal): Promise<never> {
  const { file } = options
  using folder = new Folder(resolve(file))
  const reloader = new Reloader(resolve(file), folder, signal)
  const needs = await reloader.prepare().catch((cause: unknown) => {
    throw new Failure("usage", `${file} cannot be loaded: ${reasonOf(cause)}`, AGAIN)
  })
  const port = await choosePort(folder, "port", options.port)
  const pagePort = await choosePort(folder, "page-port", options.pagePort)
  if (options.fresh) folder.clear(["port", "page-port", CANDIDATE])
  await using server = await startServer({ storeDir: folder.path("log"), port, config: "server_name: dev" })
  await using observer = await observe({ servers: server.url, group: "main", patienceMs: 1000 })
  using page = await servePage({ look: async () => withProblem(await observer.look(), reloader) }, pagePort)
  await using replicas = new Replicas(server.url, folder, needs.replicas, signal)
  await reloader.start(replicas, needs).catch((cause: unknown) => {
    throw new Failure(
      "failed",
      reasonOf(cause),
      `fix the error, or delete the saved state: lockstep dev ${file} --fresh`,
    )
  })
  await observer.look() // the first poll subscribes to votes
  print(greeting({ servers: server.url, page: page.url, folder, needs }))
  tell(`Ready in ${process.uptime().toFixed(1)} s. Watching ${file}; press Ctrl-C to stop.`)
  for (let waitedMs = WATCH_MS; ; waitedMs += WATCH_MS) {
    await sleep(WATCH_MS, undefined, { signal })
    await reloader.reload(replicas)
    if (waitedMs % REVIVE_MS !== 0) continue
    await revive(server)
    await replicas.revive(ACCEPTED)
  }
}

async function revive(server: Server): Promise<void> {
  try {
    process.kill(server.pid, 0)
  } catch {
    tell("nats-server exited. Restarting it.")
    await server.restart()
  }
}

function withProblem(overview: Overview, { problem }: Reloader): Overview {
  return problem === undefined ? overview : { ...overview, problems: [problem, ...overview.problems] }
}

/**
 * Returns the requested port. If none was requested, reuses the previous run's port when it is free, so that
 * clients and an open status page keep working.
 */
async function choosePort(folder: Folder, flag: string, wanted: number): Promise<number> {
  const port = await tryPort(wanted || Number(folder.read(flag) ?? 0)).catch((cause: unknown) => {
    if (wanted === 0) return tryPort(0)
    throw new Failure(
      "refused",
      `port ${wanted} cannot be used: ${reasonOf(cause)}`,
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

function greeting({
  servers,
  page,
  folder,
  needs,
}: {
  readonly servers: string
  readonly page: string
  readonly folder: Folder
  readonly needs: Needs
}): string {
  const module = `./${relative(".", folder.path(ACCEPTED)).replaceAll(sep, "/")}`
  return [
    `group    main: ${needs.mode} on ${needs.replicas} replicas`,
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
