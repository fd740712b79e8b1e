import { type ChildProcess, fork } from "node:child_process"
import { existsSync } from "node:fs"
import { join } from "node:path"
import { killOnParentExit } from "@lockstep/nats"
import type { LogLine } from "lockstep/replica"
import { PACKAGE_FOLDER } from "../bundle/framework.ts"
import type { Readable } from "node:stream"
import { printableLines } from "@lockstep/core"

/** The replica program in the installed package, or else in Lockstep's own repository. */
const PROGRAM = join(
  PACKAGE_FOLDER,
  existsSync(join(PACKAGE_FOLDER, "dist/main.js")) ? "dist/main.js" : "../../services/replica/dist/main.js",
)

interface ProcessOptions {
  readonly replicas: ReadonlyArray<string>
  readonly env: NodeJS.ProcessEnv
  readonly nodeFlags: ReadonlyArray<string>
  readonly onEvent: (replica: string, line: LogLine) => void
}

/** A message of the replica program's `DevChannel`. The classes may send messages of their own. */
interface Message {
  readonly lockstep?: { readonly source: string; readonly line: LogLine }
}

/** One run of the replica program under `lockstep dev`. All of its output goes to stderr. */
export class DevReplicaProcess {
  readonly replicas: ReadonlyArray<string>
  /** Resolves when all replicas have caught up. Rejects with the reason if one halts, or the process exits. */
  readonly ready: Promise<void>
  readonly #child: ChildProcess
  readonly #exited: Promise<unknown>

  constructor({ replicas, env, nodeFlags, onEvent }: ProcessOptions) {
    this.replicas = replicas
    const child = fork(PROGRAM, {
      execArgv: ["--enable-source-maps", ...nodeFlags],
      stdio: ["ignore", "pipe", "pipe", "ipc"],
      env: { ...env, LOCKSTEP_REPLICA: replicas[0], LOCKSTEP_DEV_REPLICAS: replicas.join() },
    })
    this.#child = child
    killOnParentExit(child)
    for (const stream of [child.stdout, child.stderr])
      if (stream !== null) forwardLines(stream, (text) => process.stderr.write(printableLines(text)))
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    this.ready = promise
    const starting = new Set(replicas)
    let failure = "no reason was logged"
    child.on("message", (message: Message | null) => {
      if (message?.lockstep === undefined) return
      const { source, line } = message.lockstep
      if (line.event === "ready" && starting.delete(source) && starting.size === 0) resolve()
      if (line.event === "halted") reject(new Error(String(line["detail"])))
      // A failure at startup is reported by the code that awaits `ready`.
      if (line.event === "failed" && starting.size > 0) failure = line.error ?? failure
      else onEvent(source, line)
    })
    this.#exited = new Promise((done) => child.once("exit", done).on("error", done))
    // The channel closes after its last message.
    child.once("disconnect", () =>
      reject(new Error(`Replica ${replicas.join(", ")} exited before it was ready: ${failure}`)),
    )
    child.on("error", reject)
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null
  }

  /** Lets the replicas finish their work, and resolves when the process has exited. */
  async stop(): Promise<void> {
    this.#child.send("lockstep:stop", () => undefined) // the process may have exited
    await this.#exited
  }

  async kill(): Promise<void> {
    this.#child.kill("SIGKILL")
    await this.#exited
  }
}

/** `forwardLines` completes an unfinished line once the child has written nothing for this long. */
const PARTIAL_LINE_MS = 250

/**
 * Passes a child's output to `write` in whole lines, so that the lines of several children do not mix. A line
 * that stays unfinished is completed.
 */
function forwardLines(input: Readable, write: (text: string) => void): void {
  let partial = ""
  const finish = (): void => {
    if (partial !== "") write(`${partial}\n`)
    partial = ""
  }
  // After a stall of this process, timers fire before the rest of the line is read.
  const timer = setTimeout(() => {
    const seen = partial
    setImmediate(() => partial === seen && finish())
  }, PARTIAL_LINE_MS).unref()
  input.setEncoding("utf8").on("end", finish)
  input.on("data", (text: string) => {
    const end = text.lastIndexOf("\n") + 1
    if (end > 0) write(partial + text.slice(0, end))
    partial = end > 0 ? text.slice(end) : partial + text
    if (partial !== "") timer.refresh()
  })
}
