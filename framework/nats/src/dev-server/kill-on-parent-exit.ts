import { type ChildProcess, spawn } from "node:child_process"
import { rmSync } from "node:fs"

/** Child processes that must not outlive this process. */
const children = new Map<ChildProcess, ChildCleanup>()
const SIGNALS = ["SIGHUP", "SIGINT", "SIGTERM"] as const

interface ChildCleanup {
  readonly directory: string | undefined
  readonly watchdog: Watchdog
}

/**
 * Kills `child`, and removes `directory` if given, when this process exits or is terminated by an unhandled
 * signal. Except on Windows, a watchdog shell also covers abrupt termination, such as SIGKILL or a terminated
 * worker thread.
 *
 * @example
 * ```ts
 * import { spawn } from "node:child_process"
 * import { killOnParentExit } from "lockstep/develop"
 *
 * killOnParentExit(spawn(process.execPath, ["worker.js"]))
 * ```
 */
export function killOnParentExit(child: ChildProcess, directory?: string): void {
  if (children.size === 0) listen()
  children.set(child, { directory, watchdog: startWatchdog(child, directory) })
  child.once("exit", () => {
    children.get(child)?.watchdog.end()
    if (children.delete(child) && children.size === 0) unlisten()
  })
}

/**
 * Installs the process listeners that kill the child processes on exit or on a signal. The signal-exit
 * package is not used for two reasons. It overlooks an application's `once` signal listener, which has
 * already removed itself when the package counts listeners, so it would kill a process that is shutting down
 * gracefully. It also cannot handle SIGKILL.
 */
function listen(): void {
  process.on("exit", killAll)
  // Run first, while the application's `once` listeners are still registered and can be counted.
  for (const signal of SIGNALS) process.prependListener(signal, onSignal)
}

function unlisten(): void {
  process.off("exit", killAll)
  for (const signal of SIGNALS) process.off(signal, onSignal)
}

/**
 * Registering a listener disables a signal's default action. If this is the only listener, cleans up and
 * re-raises the signal.
 */
function onSignal(signal: NodeJS.Signals): void {
  if (process.listenerCount(signal) > 1) return
  killAll()
  unlisten()
  process.kill(process.pid, signal)
}

function killAll(): void {
  for (const child of children.keys()) child.kill("SIGKILL")
  for (const { directory, watchdog } of children.values()) {
    watchdog.end()
    // the child may still be writing
    if (directory !== undefined) rmSync(directory, { recursive: true, force: true, maxRetries: 10 })
  }
}

interface Watchdog {
  /** Stops the watchdog without killing the child. */
  end(): void
}

/**
 * Watchdog shell script that kills the child process when the parent dies. The script waits on stdin, which
 * closes no matter how the parent dies. If the parent writes a line instead, the script exits without killing
 * the child. The script tries twice to remove the child's directory, because the child may still be writing
 * to it.
 */
const WATCHDOG_SCRIPT = `read -r line || { kill -9 "$0"; [ -z "$1" ] || rm -rf "$1" || { sleep 1; rm -rf "$1"; }; }`

function startWatchdog({ pid }: ChildProcess, directory = ""): Watchdog {
  if (pid === undefined || process.platform === "win32") return { end: () => undefined }
  // Detached, so that signals sent to the terminal's process group do not kill the watchdog first.
  const shell = spawn("/bin/sh", ["-c", WATCHDOG_SCRIPT, String(pid), directory], {
    stdio: ["pipe", "ignore", "ignore"],
    cwd: "/",
    detached: true,
  })
  const { stdin } = shell
  shell.once("error", () => undefined) // no shell available: run without a watchdog
  stdin.once("error", () => undefined)
  shell.unref()
  if ("unref" in stdin && typeof stdin.unref === "function") stdin.unref()
  return { end: () => void stdin.end("\n") }
}
