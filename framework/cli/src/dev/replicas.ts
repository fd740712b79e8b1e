import { setTimeout as sleep } from "node:timers/promises"
import { MessagingNotices } from "@lockstep/runtime"
import { type LogLine, ReplicaProcess } from "lockstep/replica"
import { printStderr } from "../subcommand.ts"
import type { DevStateFolder } from "./folder.ts"

const START_MS_MAX = 60_000
const STOP_MS_MAX = 10_000
/**
 * How long to wait for the replicas to stop when `lockstep dev` exits, before killing them. The wait is
 * short, because nothing depends on a clean stop, and Ctrl-C has already stopped the NATS server.
 */
const SHUTDOWN_MS_MAX = 1000

/** A group, as the replica program describes it in its `started` line. */
export interface DevGroup {
  readonly group: string
  readonly mode: string
  readonly classes: ReadonlyArray<string>
}

/** Starts and stops the replica processes of `lockstep dev`. */
export class DevReplicas implements AsyncDisposable {
  readonly names: ReadonlyArray<string>
  /** The groups of the code that last started successfully. */
  groups: ReadonlyArray<DevGroup> = []
  #announced: ReadonlyArray<DevGroup> = []
  readonly servers: string
  readonly #folder: DevStateFolder
  readonly #signal: AbortSignal
  readonly #processes = new Map<string, ReplicaProcess>()
  /** Recently printed messages, so that a message that every replica logs is printed only once. */
  #printed: ReadonlyArray<string> = []
  readonly #notices: MessagingNotices

  constructor(servers: string, folder: DevStateFolder, count: number, signal: AbortSignal) {
    this.names = Array.from({ length: count }, (_, i) => `r${i}`)
    this.servers = servers
    this.#notices = new MessagingNotices(servers)
    this.#folder = folder
    this.#signal = signal
  }

  /**
   * Restarts all replicas with `module`. All stop before any starts, so old and new code never run at the
   * same time.
   */
  async run(module: string): Promise<void> {
    await this.stop()
    this.#signal.throwIfAborted()
    await Promise.all(this.names.map((name) => this.#start(name, module)))
    this.groups = this.#announced
  }

  /** Restarts replicas that have exited or were killed. */
  async restartExited(module: string): Promise<void> {
    for (const { replica, running } of this.#processes.values()) {
      if (running) continue
      printStderr(`Replica ${replica} exited. Restarting it.`)
      await this.#createProcess(replica, module).spawn()
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop(SHUTDOWN_MS_MAX)
  }

  async #start(name: string, module: string): Promise<void> {
    const { promise: halted, reject } = Promise.withResolvers<never>()
    const settled = new AbortController()
    const signal = AbortSignal.any([settled.signal, this.#signal])
    const late = sleep(START_MS_MAX, undefined, { signal }).then(() =>
      Promise.reject(new Error(`replica ${name} did not become ready within ${START_MS_MAX / 1000} s`)),
    )
    await Promise.race([this.#createProcess(name, module, reject).start(), halted, late]).finally(() =>
      settled.abort(),
    )
  }

  #createProcess(replica: string, module: string, onHalt?: (error: Error) => void): ReplicaProcess {
    const settings = {
      servers: this.servers,
      replica,
      module: this.#folder.path(module),
      dataDir: this.#folder.path(replica),
      createReplicas: this.names.join(),
      drainMs: 2000,
    }
    const env = {
      NODE_ENV: "development",
      LOCKSTEP_ACCEPT: "unverified-callers",
      NODE_OPTIONS: `${process.env["NODE_OPTIONS"] ?? ""} --enable-source-maps`,
    }
    const made = new ReplicaProcess(settings, env, (line) => {
      if (line.event === "started") this.#announced = line["groups"] as ReadonlyArray<DevGroup> // our own format
      if (line.event === "halted") onHalt?.(new Error(String(line["detail"])))
      // a startup failure is reported by the code that awaits the start
      if (line.event !== "failed" || onHalt === undefined || made.health !== undefined)
        this.#handleLogLine(replica, line)
      made.log.splice(0, made.log.length - LINES_MAX)
    })
    this.#processes.set(replica, made)
    return made
  }

  #handleLogLine(replica: string, line: LogLine): void {
    const { event, error, detail, target, seq, group } = line
    const notice = this.#notices.take(replica, line)
    if (notice !== undefined) return printStderr(notice)
    if (error === undefined && !PRINTED_EVENTS.has(event)) return
    const what = event === "actor-threw" ? `${String(target)} threw at entry ${String(seq)}` : event
    const text = [group, what, error ?? detail].filter((part) => typeof part === "string").join(": ")
    if (this.#printed.includes(text)) return
    this.#printed = [...this.#printed.slice(-LINES_MAX), text]
    printStderr(`${replica}: ${text}`)
  }

  async stop(timeoutMs = STOP_MS_MAX): Promise<void> {
    const all = [...this.#processes.values()]
    await Promise.race([
      Promise.all(all.map((one) => one.stop())),
      sleep(timeoutMs, undefined, { ref: false }),
    ])
    await Promise.all(all.map((one) => one.kill()))
  }
}

const LINES_MAX = 100
/** Log events that are shown to the developer, in addition to errors. */
const PRINTED_EVENTS: ReadonlySet<string> = new Set([
  "halted",
  "rejoining",
  "mode-warning",
  "build-warning",
  "log-full",
  "log-refuses",
])
