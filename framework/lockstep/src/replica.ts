import "./node-version.ts"
import { type ChildProcess, spawn } from "node:child_process"
import { existsSync } from "node:fs"
import { Agent, get } from "node:http"
import { createInterface } from "node:readline"
import type { Readable } from "node:stream"
import { json } from "node:stream/consumers"
import { setTimeout as sleep } from "node:timers/promises"
import { fileURLToPath } from "node:url"
import { endWithUs } from "@lockstep/nats"
import type { QuorumStatus } from "@lockstep/replication"

/** Settings of the program, by the names that its configuration file uses: `{ servers, replica, module, … }`. */
export type ReplicaSettings = Readonly<Record<string, string | number>> & {
  readonly servers: string
  readonly replica: string
  readonly module: string
}

/** A line of the program's log. */
export interface LogLine {
  readonly time: string
  readonly event: string
  /** Where the event is a failure. */
  readonly error?: string
  readonly [field: string]: unknown
}

/** What `/status` answers for one partition. */
export interface PartitionStatus {
  readonly applied: number
  readonly chain: string
  readonly actors: number
  readonly executed: number
  /** The last checkpoint that f+1 replicas agree on, and the last one that f+1 of them hold on their disks. */
  readonly stable: number
  readonly durable: number
  /** Which roster it has read of last, and what that makes it. */
  readonly epoch: number
  readonly role: "voter" | "standby" | "unlisted"
  readonly onProbation: boolean
  /** How many schemas operators have stated up to there, and why it executes nothing, where another build should. */
  readonly schema: number
  readonly waits: string | undefined
  /** The log that it has executed, and that is not there: it executes nothing before an operator has decided. */
  readonly lostLog?: string
  readonly repeated: number
  readonly malformed: number
  /** Where its classes have a primary: who that is, and what it means. */
  readonly term?: PartitionTerm
  /** @deprecated Say `term`. */
  readonly reign?: Omit<PartitionTerm, "term" | "primary"> & {
    readonly epoch: number
    readonly master?: string
  }
  /** Where quorums read and write: what it has repaired, and what it holds for others. */
  readonly quorums?: QuorumStatus
  readonly halted: { readonly reason: string; readonly detail: string } | undefined
}

/** The time of one primary. */
export interface PartitionTerm {
  /** Counts primaries, from 1. */
  readonly term: number
  readonly primary?: string
  readonly inSync: ReadonlyArray<string>
  readonly acknowledgements: number
  readonly degraded: boolean
  readonly position: number
  readonly lossWindow: number
  readonly leased: boolean
  readonly committed: number
  readonly lag: Readonly<Record<string, number>>
  readonly truncated: number
  readonly degradedCommands: number
}

/**
 * The replica program in a process of its own, for samples and tests that kill, pause and restart it. In production any
 * supervisor does the same: it starts the program with the settings in the environment, and ends it with SIGTERM.
 */
export class ReplicaProcess implements AsyncDisposable {
  readonly replica: string
  /** Everything that it logged, over all its starts. */
  readonly log: Array<LogLine> = []
  readonly #env: NodeJS.ProcessEnv
  readonly #onLine: ((line: LogLine) => void) | undefined
  #child: ChildProcess | undefined
  #health: string | undefined

  /** `env` is added to the environment, for the actors' own use. `onLine` is told each line of its log. */
  constructor(
    settings: ReplicaSettings,
    env: Readonly<Record<string, string>> = {},
    onLine?: (line: LogLine) => void,
  ) {
    this.#onLine = onLine
    this.replica = settings.replica
    this.#env = { ...process.env, ...env, ...variables(settings) }
  }

  get pid(): number {
    return this.#child?.pid ?? 0
  }

  get running(): boolean {
    const child = this.#child
    return child !== undefined && child.exitCode === null && child.signalCode === null
  }

  /** Where it answers `/live`, `/ready` and `/status`; undefined until it has started. */
  get health(): string | undefined {
    return this.#health
  }

  /**
   * Resolves when the replica has executed all that was in the log, or waits for an operator because its log is gone (`lostLog` in its status). Rejects with the
   * reason when it ends before.
   */
  async start(): Promise<void> {
    await this.spawn()
    while (!(await this.#isSettled())) {
      if (!this.running) {
        const { error = "it gave no reason" } = this.log.findLast(({ event }) => event === "failed") ?? {}
        throw new Error(`replica ${this.replica} ended before it was ready: ${error}`)
      }
      await sleep(20)
    }
  }

  /** Starts the process, and waits for nothing but the process. */
  async spawn(): Promise<void> {
    await this.kill()
    this.#health = undefined
    const child = spawn(process.execPath, [PROGRAM], {
      // the channel tells it when we are gone, however that came
      stdio: ["ignore", "pipe", "inherit", "ipc"],
      env: this.#env,
    })
    this.#child = child
    endWithUs(child)
    const stdout = child.stdout as Readable // it is a pipe, as above
    createInterface({ input: stdout }).on("line", (text) => {
      const line = lineOf(text)
      if (line === undefined) return void process.stderr.write(`${text}\n`)
      this.log.push(line)
      if (line.event === "started") this.#health = String(line["health"])
      this.#onLine?.(line)
    })
  }

  /** SIGKILL: nothing is drained, nothing is said. */
  async kill(): Promise<void> {
    this.resume()
    await this.#end("SIGKILL")
  }

  /** SIGTERM: it drains. Resolves with its exit code. */
  async stop(): Promise<number | null> {
    this.resume()
    return this.#end("SIGTERM")
  }

  /** SIGSTOP: it stands still, and its connections stay open. */
  pause(): void {
    this.#child?.kill("SIGSTOP")
  }

  /** SIGCONT. */
  resume(): void {
    this.#child?.kill("SIGCONT")
  }

  /** What `/status` says, by partition. */
  async status(): Promise<ReadonlyArray<PartitionStatus>> {
    const { body } = await ask(`${this.#health}/status`)
    const { partitions } = body as { partitions: ReadonlyArray<PartitionStatus> } // the program's own
    return partitions
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill()
  }

  async #end(signal: NodeJS.Signals): Promise<number | null> {
    const child = this.#child
    if (child === undefined || !this.running) return child?.exitCode ?? null
    const exited = new Promise((resolve) => child.once("exit", resolve))
    child.kill(signal)
    await exited
    return child.exitCode
  }

  async #isSettled(): Promise<boolean> {
    if (this.#health === undefined) return false
    try {
      const { status, body } = await ask(`${this.#health}/ready`)
      const { partitions } = body as { readonly partitions: ReadonlyArray<PartitionStatus> } // the program's own
      return status === 200 || partitions.some(({ lostLog }) => lostLog !== undefined)
    } catch {
      return false // it ended meanwhile
    }
  }
}

/** Straight to it: what the environment says of proxies is meant for other machines, and `fetch` would go by it. */
function ask(url: string): Promise<{ readonly status: number | undefined; readonly body: unknown }> {
  return new Promise((resolve, reject) => {
    get(url, { agent: new Agent() }, (response) => {
      json(response).then((body) => resolve({ status: response.statusCode, body }), reject)
    }).once("error", reject)
  })
}

/** A line of the program's own; undefined for one that a class has written with `console.log`. */
function lineOf(text: string): LogLine | undefined {
  try {
    const line = JSON.parse(text) as Partial<LogLine> | null // anybody may have written it
    return typeof line?.event === "string" ? (line as LogLine) : undefined // all of the program's own have an event
  } catch {
    return undefined
  }
}

/** Beside this file or its folder in the package that users install; a workspace of its own in a clone. */
const PROGRAM = fileURLToPath(
  ["./main.js", "../main.js", "../../../services/replica/dist/main.js"]
    .map((path) => new URL(path, import.meta.url))
    .find((url) => existsSync(url)) ?? new URL("./main.js", import.meta.url),
)

/** `healthPort` is LOCKSTEP_HEALTH_PORT. */
function variables(settings: ReplicaSettings): NodeJS.ProcessEnv {
  return Object.fromEntries(
    Object.entries(settings).map(([name, value]) => [
      `LOCKSTEP_${name.replaceAll(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase()}`,
      String(value),
    ]),
  )
}
