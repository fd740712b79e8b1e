import { spawn } from "node:child_process"
import { createInterface } from "node:readline"
import type { Readable } from "node:stream"
import { fileURLToPath } from "node:url"
import { expect } from "vitest"
import { buildPackage, PACKAGE_HOOKS } from "../../../test/package.ts"

await buildPackage()

/** The built replica program, running as a child process. */
export interface Program extends AsyncDisposable {
  /** The lines logged so far. */
  readonly lines: ReadonlyArray<Line>
  /** Resolves with the exit code. Asserts that stdout held only JSON lines and stderr was empty. */
  readonly ended: Promise<number | null>
  /** Resolves with the first event of this name. */
  saw(event: string): Promise<Line>
  kill(signal: NodeJS.Signals): void
  /** Resolves with the exit code, whether or not the log was read. */
  readonly exited: Promise<number | null>
  /** Closes the stdout pipe. */
  closeStdout(): void
  /** Stops reading stdout, and leaves the pipe open. */
  stall(): void
  /** Closes the IPC channel. */
  disconnect(): void
}

export interface Line {
  readonly time: string
  readonly event: string
  readonly [field: string]: unknown
}

/** Returns the path of a file in this folder. */
export function beside(file: string): string {
  return fileURLToPath(new URL(file, import.meta.url))
}

/** Fetches `url`, and returns the status and the JSON body. */
export async function get(url: string): Promise<{ readonly status: number; readonly body: unknown }> {
  const response = await fetch(url)
  return { status: response.status, body: await response.json() }
}

/** Starts the program. `settings` are `LOCKSTEP_…` variables without that prefix. */
export function run(settings: Readonly<Record<string, string>>): Program {
  const variables = Object.entries(settings).map(([name, value]) => [`LOCKSTEP_${name}`, value])
  const { PATH, NODE_COMPILE_CACHE } = process.env // see vitest.config.ts
  const child = spawn(process.execPath, ["--import", PACKAGE_HOOKS, beside("../dist/main.js")], {
    stdio: ["ignore", "pipe", "pipe", "ipc"],
    env: { PATH, NODE_COMPILE_CACHE, ...Object.fromEntries(variables) },
  })
  const killChild = (): void => void child.kill("SIGKILL")
  process.once("exit", killChild)
  child.once("exit", () => process.off("exit", killChild))
  const lines: Array<Line> = []
  const stdout = child.stdout as Readable // a pipe, see `stdio`
  const stderr = child.stderr as Readable // a pipe, see `stdio`
  const log = createInterface({ input: stdout })
  log.on("line", (line) => lines.push(JSON.parse(line) as Line))
  let errors = ""
  stderr.on("data", (chunk: Buffer) => (errors += chunk.toString()))
  const exited = new Promise<number | null>((resolve) => child.once("exit", resolve))
  // Wait on the streams: Node emits "close" on a child only if the child closed the IPC channel.
  const read = [stdout, stderr].map((stream) => new Promise((resolve) => stream.once("close", resolve)))
  const ended = Promise.all(read).then(async () => {
    expect(errors).toBe("")
    return exited
  })
  return {
    lines,
    ended,
    exited,
    async saw(event) {
      const find = () => lines.find((line) => line.event === event)
      await expect.poll(find, { timeout: 60_000 }).toBeDefined()
      return find() ?? { time: "", event }
    },
    kill: (signal) => void child.kill(signal),
    closeStdout: () => void stdout.destroy(),
    stall() {
      log.removeAllListeners("line") // the last line is incomplete
      stdout.removeAllListeners("data").pause()
    },
    disconnect: () => child.disconnect(),
    async [Symbol.asyncDispose]() {
      child.kill("SIGKILL")
      stdout.resume()
      await ended
    },
  }
}
