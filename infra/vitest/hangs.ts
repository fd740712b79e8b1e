// This module ends a test file that hangs. Vitest's timeouts run inside the worker, so they miss a blocked event loop,
// and they do not cover imports. The run would then never end, and would not say which file it waits for.
import { once } from "node:events"
import { type AddressInfo, createServer, type Socket } from "node:net"
import { createInterface } from "node:readline"
import type { TestProject } from "vitest/node"

declare module "vitest" {
  interface ProvidedContext {
    readonly progressPort: number
  }
}

/** A worker sends this message as a line of JSON when it begins a file or a test (before-file.ts). */
export interface Progress {
  readonly pid: number
  readonly place: string
}

/** A worker hangs if it sends no progress for this long. No test has a longer timeout. */
const SILENCE_MS_MAX = 900_000

/** Vitest's global setup. Returns the teardown. */
export async function setup(project: TestProject): Promise<() => void> {
  const hangs: Array<string> = []
  const server = createServer((worker) => killOnHang(worker, (message) => hangs.push(message)))
  await once(server.listen(0, "127.0.0.1").unref(), "listening")
  project.provide("progressPort", (server.address() as AddressInfo).port) // a TCP server
  return () => {
    server.close()
    // These messages come last, so that they are not lost in a long log.
    for (const message of hangs) process.stderr.write(`${message}\n`)
  }
}

/** Kills the worker's process if it stops making progress. */
export function killOnHang(
  worker: Socket,
  report: (message: string) => void,
  silenceMs = SILENCE_MS_MAX,
): void {
  let timer: NodeJS.Timeout | undefined
  const watch = ({ pid, place }: Progress): void => {
    clearTimeout(timer)
    timer = setTimeout(() => {
      report(`Killed a test file that made no progress for ${silenceMs / 1000} s. It last began: ${place}`)
      process.kill(pid, "SIGKILL")
    }, silenceMs).unref()
  }
  const stop = (): void => clearTimeout(timer)
  createInterface({ input: worker })
    .on("line", (line) => watch(JSON.parse(line)))
    .on("close", stop)
    .on("error", stop)
}
