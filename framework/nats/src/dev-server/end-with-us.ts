import { type ChildProcess, spawn } from "node:child_process"
import { rmSync } from "node:fs"

/** Processes that must not outlive this one. */
const children = new Map<ChildProcess, Charge>()
const SIGNALS = ["SIGHUP", "SIGINT", "SIGTERM"] as const

interface Charge {
  readonly directory: string | undefined
  readonly watch: Watch
}

/**
 * Kills the child when this process exits, or is ended by a signal that it does not handle, and removes its folder. Where this thread or process is
 * ended without a word (a worker that is terminated, SIGKILL), a shell does it, on systems that have one.
 */
export function endWithUs(child: ChildProcess, directory?: string): void {
  if (children.size === 0) listen()
  children.set(child, { directory, watch: watchOver(child, directory) })
  child.once("exit", () => {
    children.get(child)?.watch.end()
    if (children.delete(child) && children.size === 0) unlisten()
  })
}

function listen(): void {
  process.on("exit", endAll)
  // first, so that what the program itself handles once is still counted
  for (const signal of SIGNALS) process.prependListener(signal, onSignal)
}

function unlisten(): void {
  process.off("exit", endAll)
  for (const signal of SIGNALS) process.off(signal, onSignal)
}

/** A listener keeps a signal from ending the process. Where there is no other, it ends as if there were none at all. */
function onSignal(signal: NodeJS.Signals): void {
  if (process.listenerCount(signal) > 1) return
  endAll()
  unlisten()
  process.kill(process.pid, signal)
}

function endAll(): void {
  for (const child of children.keys()) child.kill("SIGKILL")
  for (const { directory, watch } of children.values()) {
    watch.end()
    if (directory !== undefined) rmSync(directory, { recursive: true, force: true, maxRetries: 10 }) // it may write for a moment yet
  }
}

interface Watch {
  /** Nothing is left to be ended. */
  end(): void
}

/**
 * Its input ends with whoever started it, however that ended. A line says before that there is nothing to do. What it kills may write for a moment yet, so it
 * removes the folder twice.
 */
const WATCH = `read -r line || { kill -9 "$0"; [ -z "$1" ] || rm -rf "$1" || { sleep 1; rm -rf "$1"; }; }`

function watchOver({ pid }: ChildProcess, directory = ""): Watch {
  if (pid === undefined || process.platform === "win32") return { end: () => undefined }
  // in a session of its own: what ends a terminal's processes is not to end this one before them
  const shell = spawn("/bin/sh", ["-c", WATCH, String(pid), directory], {
    stdio: ["pipe", "ignore", "ignore"],
    cwd: "/",
    detached: true,
  })
  const { stdin } = shell
  shell.once("error", () => undefined) // there is no shell: then nobody watches
  stdin.once("error", () => undefined)
  shell.unref()
  if ("unref" in stdin && typeof stdin.unref === "function") stdin.unref()
  return { end: () => void stdin.end("\n") }
}
