import { type ChildProcess, spawn, spawnSync } from "node:child_process"
import { existsSync, readdirSync, rmSync } from "node:fs"
import { chmod, mkdtemp } from "node:fs/promises"
import { tmpdir } from "node:os"
import { delimiter, join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { killOnParentExit } from "lockstep/develop"

/** The directory that infra/scripts/get-peers.mjs installs into. */
export const PEERS_DIR = join(
  process.env["LOCKSTEP_CACHE_DIR"] ?? join(import.meta.dirname, "../../../.cache"),
  "peers",
)

/** A peer's program is not installed. The message says how to get it. */
export class PeerMissing extends Error {
  readonly _tag = "PeerMissing"
  override readonly name = "PeerMissing"

  constructor(program: string) {
    super(`${program} is not installed. Run "node infra/scripts/get-peers.mjs ${program}".`)
  }
}

/** Finds a peer's program in the cache, on PATH or in Debian's directories. Throws {@link PeerMissing}. */
export function findProgram(name: string): string {
  const debian = "/usr/lib/postgresql"
  const postgres = existsSync(debian)
    ? readdirSync(debian).map((version) => join(debian, version, "bin"))
    : []
  const onPath = (process.env["PATH"] ?? "").split(delimiter)
  const found = [join(PEERS_DIR, "bin"), ...onPath, "/usr/sbin", ...postgres]
    .map((folder) => join(folder, name))
    .find((file) => existsSync(file))
  if (found === undefined) throw new PeerMissing(name)
  return found
}

/** Returns the pattern's first group in the output of `--version`. */
export function versionOf(program: string, pattern: RegExp): string {
  return (
    pattern.exec(spawnSync(program, ["--version"], { encoding: "utf8" }).stdout)?.[1] ?? "unknown version"
  )
}

/** Creates a temporary folder that is removed when this process exits, even on a signal. */
export async function startFolder(): Promise<AsyncDisposable & { readonly path: string }> {
  const path = await mkdtemp(join(tmpdir(), "lockstep-peers-"))
  await chmod(path, 0o711) // lets programs that run as another user traverse it
  const remove = (): void => rmSync(path, { recursive: true, force: true, maxRetries: 5, retryDelay: 100 })
  const onSignal = (): never => process.exit(1)
  process.once("exit", remove)
  for (const signal of SIGNALS) process.once(signal, onSignal)
  return {
    path,
    async [Symbol.asyncDispose]() {
      for (const signal of SIGNALS) process.off(signal, onSignal)
      process.off("exit", remove)
      remove()
    },
  }
}

const SIGNALS = ["SIGHUP", "SIGINT", "SIGTERM"] as const

export interface ProgramOptions {
  readonly command: string
  readonly args: ReadonlyArray<string>
  readonly env?: Readonly<Record<string, string>>
  readonly cwd?: string
  /** Some programs refuse to run as root. */
  readonly uid?: number
  /** The signal that stops the program. Default: SIGKILL. */
  readonly signal?: NodeJS.Signals
  /** The readiness probe. A rejection means not ready yet. */
  readonly ready: () => Promise<boolean>
}

/** Starts a program that is killed when this process exits. Resolves when it is ready. */
export async function startProgram(
  options: ProgramOptions,
): Promise<AsyncDisposable & { readonly pid: number }> {
  const { command, args, cwd, uid, signal = "SIGKILL", ready } = options
  const child = spawn(command, args, {
    stdio: ["ignore", "pipe", "pipe"],
    env: { ...process.env, ...options.env },
    ...(cwd !== undefined && { cwd }),
    ...(uid !== undefined && { uid, gid: uid }),
  })
  killOnParentExit(child)
  let output = ""
  const listen = (chunk: Buffer): void => void (output = `${output}${chunk.toString()}`.slice(-4000))
  child.stdout.on("data", listen)
  child.stderr.on("data", listen)
  const deadline = Date.now() + START_MS_MAX
  while (!(await ready().catch(() => false))) {
    if (child.exitCode === null && child.signalCode === null && Date.now() < deadline) {
      await sleep(20)
      continue
    }
    await end(child, "SIGKILL")
    throw new Error(`${command} did not start. Its last output:\n${output}`)
  }
  return { pid: child.pid ?? 0, [Symbol.asyncDispose]: () => end(child, signal) }
}

/**
 * Runs a script from this folder in its own process. Resolves with its first output line, which signals
 * readiness.
 */
export async function startScript(
  file: string,
  args: ReadonlyArray<string>,
): Promise<AsyncDisposable & { readonly line: string; readonly pid: number }> {
  const child = spawn(process.execPath, [...process.execArgv, join(import.meta.dirname, file), ...args], {
    stdio: ["ignore", "pipe", "inherit"],
  })
  killOnParentExit(child)
  const line = await new Promise<string>((resolve, reject) => {
    child.stdout.once("data", (chunk: Buffer) => resolve(chunk.toString().trim()))
    child.once("exit", () => reject(new Error(`${file} exited before it was ready.`)))
  })
  return { line, pid: child.pid ?? 0, [Symbol.asyncDispose]: () => end(child, "SIGKILL") }
}

const START_MS_MAX = 60_000

async function end(child: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return
  const exited = new Promise((resolve) => child.once("exit", resolve))
  child.kill(signal)
  await exited
}
