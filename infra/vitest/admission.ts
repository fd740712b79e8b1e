// Decides when each test file may begin. Most files spend much of their time waiting for servers and timers, so a
// fixed number of workers either leaves cores idle or overloads them. A worker connects before it loads its file
// (before-file.ts), begins when it receives a byte, and frees its place by disconnecting.
import { once } from "node:events"
import { type AddressInfo, createServer } from "node:net"
import { cpus } from "node:os"
import type { TestProject } from "vitest/node"
import { killOnHang } from "./hangs.ts"

declare module "vitest" {
  interface ProvidedContext {
    readonly admissionPort: number
  }
}

/** The number of files that may run however busy the cores are. */
const FILES_MIN = 3

/** The number of workers. It limits the load if all waiting files become busy together. */
export const FILES_MAX = 7

/** One more file begins after each interval in which the cores were idle for this share of the time. */
const IDLE_SHARE_MIN = 0.15
const INTERVAL_MS = 700

/** Vitest's global setup. Returns the teardown. */
export async function setup(project: TestProject): Promise<() => void> {
  const admission = new Admission()
  const hangs: Array<string> = []
  const server = createServer((worker) => {
    const leave = admission.enter(() => worker.write("\n"))
    worker.on("close", leave).on("error", leave)
    killOnHang(worker, (message) => hangs.push(message))
  })
  await once(server.listen(0, "127.0.0.1").unref(), "listening")
  project.provide("admissionPort", (server.address() as AddressInfo).port) // a TCP server

  let before = coreTimes()
  const timer = setInterval(() => {
    const now = coreTimes()
    admission.observe((now.idle - before.idle) / (now.total - before.total))
    before = now
  }, INTERVAL_MS).unref()
  return () => {
    clearInterval(timer)
    server.close()
    // These messages come last, so that they are not lost in a long log.
    for (const message of hangs) process.stderr.write(`${message}\n`)
  }
}

/** The files that run, and those that wait for their turn, in the order of their arrival. */
export class Admission {
  readonly #waiting = new Set<() => void>()
  readonly #running = new Set<() => void>()

  /** Calls `begin` when the file may begin. Returns the function that frees its place. */
  enter(begin: () => void): () => void {
    this.#waiting.add(begin)
    this.#admitUpTo(FILES_MIN)
    return () => {
      this.#waiting.delete(begin)
      this.#running.delete(begin)
      this.#admitUpTo(FILES_MIN)
    }
  }

  /** Takes the share of the last interval in which the cores were idle. */
  observe(idleShare: number): void {
    if (idleShare >= IDLE_SHARE_MIN) this.#admitUpTo(this.#running.size + 1)
  }

  #admitUpTo(files: number): void {
    for (const begin of this.#waiting) {
      if (this.#running.size >= files) return
      this.#waiting.delete(begin)
      this.#running.add(begin)
      begin()
    }
  }
}

function coreTimes(): { readonly idle: number; readonly total: number } {
  const times = cpus().map((core) => core.times)
  return {
    idle: times.reduce((sum, { idle }) => sum + idle, 0),
    total: times.reduce((sum, { user, nice, sys, irq, idle }) => sum + user + nice + sys + irq + idle, 0),
  }
}
