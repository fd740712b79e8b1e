import { type ChildProcess, spawn } from "node:child_process"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { createInterface } from "node:readline"
import type { Readable } from "node:stream"
import * as z from "zod"
import { SURGE_HOLDER, SURGE_NAME } from "../keys/permissions.ts"
import { caCertificatePath, keyFilePathOf } from "../manifest/manifest.ts"
import { replicaEnvironment } from "../render/replica.ts"
import type { UpgradeTarget } from "./target.ts"

/** Time that the process gets to announce its departure and exit. */
const STOP_TIMEOUT_MS = 10_000
/** Events after which the process cannot vote. */
const FATAL_EVENTS: ReadonlySet<string> = new Set(["failed", "halted", "forbidden"])
const LogLineSchema = z.object({
  event: z.string(),
  error: z.string().optional(),
  detail: z.string().optional(),
})

/**
 * The replica program as a child process, with the name `surge` and a temporary data folder. It is restarted after a
 * stuck call, because the voters cannot skip that call without it.
 */
export class SurgeProcess {
  /** Why the process cannot vote. Undefined while it may. */
  failure: string | undefined
  #child: ChildProcess | undefined
  #isStopping = false
  readonly #folder = mkdtempSync(join(tmpdir(), "lockstep-surge-"))
  readonly #program: string
  readonly #env: NodeJS.ProcessEnv
  #ended: Promise<void> | undefined

  constructor(target: UpgradeTarget, groups: ReadonlyArray<string>) {
    this.#program = target.release.replicaProgram
    this.#env = {
      ...inheritedEnvironment(),
      ...environmentOf(target, this.#folder),
      LOCKSTEP_GROUPS: groups.join(),
    }
  }

  start(): void {
    this.#isStopping = false
    this.#ended = this.#supervise()
  }

  async #supervise(): Promise<void> {
    // The child leaves its groups when the IPC channel closes, however this process ends.
    const child = (this.#child = spawn(process.execPath, [this.#program], {
      stdio: ["ignore", "pipe", "inherit", "ipc"],
      env: this.#env,
    }))
    const stdout = child.stdout as Readable // a pipe, see above
    let isStuck = false
    createInterface({ input: stdout }).on("line", (line) => {
      const { event = "", error, detail } = eventIn(line) ?? {}
      isStuck ||= event === "stuck"
      if (FATAL_EVENTS.has(event)) this.failure ??= error ?? detail ?? event
    })
    child.on("error", ({ message }) => void (this.failure ??= message))
    const end = await new Promise((resolve) => child.once("close", (code, signal) => resolve(code ?? signal)))
    if (this.#isStopping) return
    if (isStuck && this.failure === undefined) return this.#supervise()
    this.failure ??= `it exited with ${String(end)}`
  }

  /** Lets the process leave its groups. It can start again with its data. */
  async stop(): Promise<void> {
    this.#isStopping = true
    this.#child?.kill("SIGTERM")
    const timer = setTimeout(() => this.#child?.kill("SIGKILL"), STOP_TIMEOUT_MS)
    await this.#ended
    clearTimeout(timer)
  }

  async discard(): Promise<void> {
    await this.stop()
    rmSync(this.#folder, { recursive: true, force: true })
  }
}

/** Returns this process's variables without Lockstep's settings, except the name of the build. */
function inheritedEnvironment(): NodeJS.ProcessEnv {
  return Object.fromEntries(
    Object.entries(process.env).filter(
      ([name]) => name === "LOCKSTEP_BUILD" || !name.startsWith("LOCKSTEP_"),
    ),
  )
}

function environmentOf({ project: { manifest }, release }: UpgradeTarget, data: string): NodeJS.ProcessEnv {
  const [key, ca] = [keyFilePathOf(manifest, SURGE_HOLDER, "key"), caCertificatePath(manifest) ?? ""]
  // the collector's address is meant for the replicas' hosts
  const own = { ...manifest, telemetry: undefined }
  return replicaEnvironment(own, { name: SURGE_NAME, module: release.actorsModule, data, key, ca })
}

function eventIn(line: string): z.infer<typeof LogLineSchema> | undefined {
  try {
    return LogLineSchema.parse(JSON.parse(line))
  } catch {
    return undefined // an actor's own output
  }
}
