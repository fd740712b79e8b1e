import { type ChildProcess, execFile, fork, spawn } from "node:child_process"
import { once } from "node:events"
import { existsSync, globSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { createRequire } from "node:module"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { promisify } from "node:util"
import { findFreePorts, findServerBinary, killOnParentExit, type Server, startServer } from "@lockstep/nats"
import type * as Lockstep from "lockstep"

export const REPLICAS = ["r0", "r1", "r2"]

/** The options of one `host()` call. `actors` is the path to its classes among the exports of actors.js. */
export type Hosting = Omit<Lockstep.HostOptions, "actors" | "servers"> & {
  readonly actors: ReadonlyArray<string>
}

/**
 * A temporary project that has one version of Lockstep installed, with its servers and replicas. The replicas run
 * with production's settings, because development abandons a killed build by itself.
 */
export class Project implements AsyncDisposable {
  readonly folder = mkdtempSync(join(tmpdir(), "lockstep-release-"))
  /** Loads a module as the project's own code would, and never through Vitest. */
  readonly require = createRequire(this.path("actors.js"))
  servers: ReadonlyArray<string> = []
  #manifest = {}
  readonly #node: string
  readonly #children: Array<ChildProcess> = []
  readonly #clients: Array<Lockstep.Client> = []
  #server: Server | undefined

  /** `checkout` is a built checkout of Lockstep. Its pinned Node runs the replicas and the commands. */
  constructor(checkout: string) {
    this.#node = globSync(join(checkout, "node_modules/node-linux-*/bin/node"))[0] ?? process.execPath
    // 0.0.1 has only the workspace.
    const installed = existsSync(join(checkout, "dist")) ? checkout : join(checkout, "framework/lockstep")
    mkdirSync(this.path("node_modules"))
    symlinkSync(installed, this.path("node_modules/lockstep"))
    writeFileSync(this.path("package.json"), '{ "type": "module" }')
  }

  path(name: string): string {
    return join(this.folder, name)
  }

  /** Starts one server without logins. */
  async startServer(): Promise<void> {
    this.#server = await startServer({ storeDir: this.path("data/server") })
    this.servers = [this.#server.url]
  }

  /** Writes a manifest with these further settings, adds the missing keys, and starts the three rendered servers. */
  async startCluster(settings: object): Promise<void> {
    const ports = await findFreePorts(6)
    const place = (name: string, i: number) => ({ name, host: "127.0.0.1", zone: `z${i}` })
    const serverAt = (i: number) => ({ ...place(`n${i}`, i), port: ports[i], routePort: ports[3 + i] })
    const servers = [0, 1, 2].map(serverAt)
    const log = { maxBytes: "64MiB", servers }
    const manifest = { actors: "actors.js", data: this.path("data"), log, replicas: REPLICAS.map(place) }
    this.changeManifest({ ...manifest, ...settings })
    if (!existsSync(this.path("keys/routes.password"))) await this.run("keys") // earlier releases lack it
    await this.run("render", "systemd")
    for (const file of globSync(this.path("deploy/*/server-n?.conf")))
      this.#adopt(spawn(findServerBinary(), ["-c", file], { cwd: this.folder, stdio: "ignore" }))
    this.servers = servers.map(({ port }) => `nats://127.0.0.1:${port}`)
  }

  changeManifest(settings: object): void {
    writeFileSync(this.path("lockstep.yaml"), JSON.stringify(Object.assign(this.#manifest, settings)))
  }

  /** Starts one process that hosts all these replicas. Its `Date.now()` is `clockAheadMs` ahead. */
  startReplicas(hostings: ReadonlyArray<Hosting>, clockAheadMs = 0): Replicas {
    const hosts = hostings.map((hosting) => ({ ...hosting, servers: this.servers }))
    const child = fork(join(import.meta.dirname, "replicas.mjs"), [JSON.stringify({ hosts, clockAheadMs })], {
      cwd: this.folder,
      execPath: this.#node,
      execArgv: [],
      env: { ...process.env, NODE_ENV: "production", TZ: "UTC" },
    })
    this.#adopt(child)
    return new Replicas(child)
  }

  /** Connects a client whose deadline is long enough for a busy machine. */
  async connect(options: Partial<Lockstep.ConnectOptions>): Promise<Lockstep.Client> {
    const { connect }: typeof Lockstep = this.require("lockstep")
    const client = await connect({ servers: this.servers, limits: { deadlineMs: 90_000 }, ...options })
    this.#clients.push(client)
    return client
  }

  async closeClients(): Promise<void> {
    await Promise.all(this.#clients.splice(0).map((client) => client.close()))
  }

  /** Runs the `lockstep` command, and returns its output. Rejects with its error output if it fails. */
  async run(...args: ReadonlyArray<string>): Promise<string> {
    const program = [this.path("node_modules/lockstep/dist/cli.js"), ...args]
    return (await promisify(execFile)(this.#node, program, { cwd: this.folder })).stdout
  }

  /** Ends all servers and replicas with SIGKILL. */
  async kill(): Promise<void> {
    await Promise.all([...this.#children.map((child) => end(child, "SIGKILL")), this.#server?.stop()])
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([this.closeClients(), this.kill()])
    rmSync(this.folder, { recursive: true, force: true })
  }

  #adopt(child: ChildProcess): void {
    killOnParentExit(child)
    this.#children.push(child)
  }
}

/** The status of one replica of one group. */
export interface Report {
  readonly group: string
  readonly name: string
  readonly isReady: boolean
  readonly events: ReadonlyArray<{ readonly event: string }>
  readonly partitions: ReadonlyArray<Pick<Lockstep.Host["status"][number], "stable" | "waits" | "term">>
}

/** A process that hosts replicas. */
export class Replicas {
  readonly #child: ChildProcess
  readonly #exit = new AbortController()

  constructor(child: ChildProcess) {
    this.#child = child.setMaxListeners(0)
    child.once("exit", (code) => this.#exit.abort(`The replicas' process has ended with code ${code}.`))
  }

  /** Returns the reports of one group's replicas, or of all. */
  async reports(group?: string): Promise<ReadonlyArray<Report>> {
    const answer = once(this.#child, "message", { signal: this.#exit.signal })
    this.#child.send("report", () => {})
    const reports: ReadonlyArray<Report> = (await answer)[0]
    return reports.filter((report) => group === undefined || report.group === group)
  }

  /** Waits until every replica of one group, or of all, has caught up. Rejects with the reasons of those that wait. */
  async ready(group?: string): Promise<void> {
    for (const deadline = performance.now() + READY_MS_MAX; ; await sleep(100)) {
      const late = (await this.reports(group)).filter(({ isReady }) => !isReady)
      if (late.length === 0) return
      if (performance.now() < deadline) continue
      const reasons = late.map((report) => JSON.stringify({ ...report, events: report.events.slice(-2) }))
      throw new Error(`These replicas are not ready:\n${reasons.join("\n")}`)
    }
  }

  /** Drains the replicas on SIGTERM, and crashes them on SIGKILL. */
  end(signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    return end(this.#child, signal)
  }
}

const READY_MS_MAX = 240_000

async function end(child: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (child.kill(signal)) await once(child, "exit")
}
