import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { globSync, readFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { killOnParentExit, findServerBinary, findFreePorts } from "@lockstep/nats"
import { stringify } from "yaml"
import type { Project } from "./program.ts"

/** Source of `actors.js`: a class that needs three replicas. */
export const ACTORS = `import { Command, Replicated, stateMachine } from "lockstep"
export class Counter {
  value = 0
  add(amount) {
    return (this.value += amount)
  }
}
Command()(Counter.prototype, "add", Object.getOwnPropertyDescriptor(Counter.prototype, "add"))
Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })(Counter)
export const actors = [Counter]
`

/**
 * Writes `lockstep.yaml`: three servers and three replicas with TLS, on free loopback ports. To change the
 * manifest, edit the result and pass it back as `changes`.
 */
export async function writeManifest(project: Pick<Project, "write">, changes: object = {}) {
  const ports = await findFreePorts(9)
  const [host, zones] = ["localhost", ["a", "b", "c"]]
  const servers = zones.map((zone, i) => ({
    name: `n${i}`,
    host,
    zone,
    port: ports[i],
    routePort: ports[3 + i],
  }))
  const manifest = {
    group: "bank",
    actors: "actors.js",
    log: { maxBytes: "64MiB", servers },
    replicas: zones.map((zone, i) => ({ name: `r${i}`, host, zone, healthPort: ports[6 + i] })),
    data: "data",
    callers: ["shop"],
    tls: { ca: "ca.pem" },
    ...changes,
  }
  project.write("lockstep.yaml", stringify(manifest))
  return manifest
}

/**
 * Runs rendered units as plain processes of the current user, and restarts them when they exit. Units are
 * named `server-n0`, `replica-r0`, `truncation`, `gateway`.
 */
export class Supervisor implements AsyncDisposable {
  /** Output of each unit, across restarts. */
  readonly output: Record<string, string> = {}
  readonly #out: string
  readonly #running = new Map<string, ChildProcess>()
  /** The release that `activate` has chosen for a unit, by the unit's name. */
  readonly #activated = new Map<string, string>()

  /** `out` is the output folder of `lockstep render systemd`. */
  constructor(out: string) {
    this.#out = out
  }

  /**
   * Starts the named units, by default all but the truncation service. Skips running units and does not
   * wait.
   */
  start(...names: ReadonlyArray<string>): void {
    const units = this.#units()
    for (const name of names.length > 0 ? names : [...units.keys()].filter((one) => one !== "truncation")) {
      const file = units.get(name)
      if (file === undefined) throw new Error(`no unit of ${name} is in ${this.#out}`)
      if (!this.#running.has(name)) this.#spawn(name, readUnit(file, this.#activated.get(name)))
    }
  }

  /** Restarts a replica with a release that was built in the project. Its unit keeps that release from then on. */
  async activate(replica: string, release: string): Promise<void> {
    const name = `replica-${replica}`
    this.#activated.set(name, join(dirname(this.#out), ".lockstep/releases", release))
    if (this.#running.has(name)) await this.stop(name)
    this.start(name)
  }

  /** Stops a unit without restarting it. Returns the exit code. */
  async stop(name: string, signal: NodeJS.Signals = "SIGTERM"): Promise<number | null> {
    const child = this.process(name)
    this.#running.delete(name)
    if (child.kill(signal)) await once(child, "exit")
    return child.exitCode
  }

  /** Makes every server reload its configuration. */
  reload(): void {
    for (const [name, child] of this.#running) if (name.startsWith("server-")) child.kill("SIGHUP")
  }

  process(name: string): ChildProcess {
    const child = this.#running.get(name)
    if (child === undefined) throw new Error(`${name} is not started`)
    return child
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#running.keys()].map((name) => this.stop(name, "SIGKILL")))
  }

  #units(): ReadonlyMap<string, string> {
    const files = globSync("*/*.service", { cwd: this.#out })
    return new Map(
      files.map((file) => [
        /-((?:server|replica)-[^/]+|truncation|gateway)\.service$/.exec(file)?.[1] ?? file,
        join(this.#out, file),
      ]),
    )
  }

  #spawn(name: string, unit: ReturnType<typeof readUnit>): void {
    const { command, cwd, env, restartMs } = unit
    const [program = "", ...args] = command.map(onThisMachine)
    const { NODE_COMPILE_CACHE } = process.env // see vitest.config.ts
    const child = spawn(program, args, {
      cwd,
      env: { NODE_COMPILE_CACHE, ...env },
      stdio: ["ignore", "pipe", "pipe"],
    })
    killOnParentExit(child)
    this.#running.set(name, child)
    for (const stream of [child.stdout, child.stderr])
      stream
        .setEncoding("utf8")
        .on("data", (text: string) => (this.output[name] = (this.output[name] ?? "") + text))
    const restart = (): void => void (this.#running.get(name) === child && this.#spawn(name, unit))
    child.once("exit", () => setTimeout(restart, restartMs).unref())
  }
}

/** Parses a rendered unit. `releaseFolder` replaces the release that it names. */
export function readUnit(file: string, releaseFolder?: string) {
  const text = readFileSync(file, "utf8").replaceAll("%%", "%")
  const [, rendered = ""] = /^WorkingDirectory=(.*)$/m.exec(text) ?? []
  const lines = (releaseFolder === undefined ? text : text.replaceAll(rendered, releaseFolder)).split("\n")
  const values = (key: string) =>
    lines.filter((line) => line.startsWith(`${key}=`)).map((line) => line.slice(key.length + 1))
  const words = (key: string) =>
    values(key)
      .flatMap((value) => value.match(/"(\\.|[^"\\])*"|\S+/g) ?? [])
      .map((word): string => (word.startsWith('"') ? JSON.parse(word) : word))
  const env: Record<string, string> = Object.fromEntries(
    words("Environment").map((pair) => pair.split(/=(.*)/)),
  )
  return {
    command: words("ExecStart").map((word) => word.replaceAll("$$", "$")),
    cwd: values("WorkingDirectory")[0] ?? "/",
    env,
    restartMs: 1000 * Number(values("RestartSec")[0]),
  }
}

/** Maps a program that a deployed host would have installed to its local equivalent. */
function onThisMachine(word: string): string {
  if (word === "node") return process.execPath
  return word === "nats-server" ? findServerBinary() : word
}
