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

/** The replica program as a child process, with the name `surge` and a temporary data folder. */
export class SurgeProcess {
  /** Why the process cannot vote. Undefined while it may. */
  failure: string | undefined
  readonly #child: ChildProcess
  readonly #folder = mkdtempSync(join(tmpdir(), "lockstep-surge-"))
  readonly #closed: Promise<void>

  constructor(target: UpgradeTarget, groups: ReadonlyArray<string>) {
    this.#child = spawn(process.execPath, [target.replicaProgram], {
      // The child leaves its groups when the IPC channel closes, however this process ends.
      stdio: ["ignore", "pipe", "inherit", "ipc"],
      env: {
        ...inheritedEnvironment(),
        ...environmentOf(target, this.#folder),
        LOCKSTEP_GROUPS: groups.join(),
      },
    })
    const stdout = this.#child.stdout as Readable // a pipe, see above
    createInterface({ input: stdout }).on("line", (line) => void (this.failure ??= failureIn(line)))
    this.#child.on("error", ({ message }) => void (this.failure ??= message))
    this.#closed = new Promise((resolve) =>
      this.#child.once("close", (code, signal) => {
        this.failure ??= `it exited with ${code ?? signal}`
        resolve()
      }),
    )
  }

  /** Lets the process leave its groups, and deletes its data. */
  async stop(): Promise<void> {
    this.#child.kill("SIGTERM")
    const timer = setTimeout(() => this.#child.kill("SIGKILL"), STOP_TIMEOUT_MS)
    await this.#closed
    clearTimeout(timer)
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

function environmentOf(
  { project: { manifest }, actorsModule }: UpgradeTarget,
  data: string,
): NodeJS.ProcessEnv {
  const [key, ca] = [keyFilePathOf(manifest, SURGE_HOLDER, "key"), caCertificatePath(manifest) ?? ""]
  // the collector's address is meant for the replicas' hosts
  const own = { ...manifest, telemetry: undefined }
  return replicaEnvironment(own, { name: SURGE_NAME, module: actorsModule, data, key, ca })
}

function failureIn(line: string): string | undefined {
  try {
    const { event, error, detail } = LogLineSchema.parse(JSON.parse(line))
    return FATAL_EVENTS.has(event) ? (error ?? detail ?? event) : undefined
  } catch {
    return undefined // an actor's own output
  }
}
