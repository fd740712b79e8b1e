import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs"
import { dirname, join, relative } from "node:path"
import { Failure } from "@lockstep/operator/text"
import { isOtherLiveProcess, RUNNING_FILE } from "../deployment/running-dev.ts"

/**
 * The folder in which `lockstep dev` stores its state for one actors module, locked by one process at a time.
 * The folder is inside the project, so that the compiled code can import the project's packages.
 */
export class DevStateFolder implements Disposable {
  readonly root: string
  /** The folder of the nearest package.json, or else of the module. */
  readonly project: string

  constructor(file: string) {
    const project = findProjectRoot(dirname(file)) ?? dirname(file)
    const name = relative(project, file)
      .replace(/(?<=\w)\.\w+$/, "")
      .replaceAll(/[\\/]/g, "+")
    this.project = project
    this.root = join(project, ".lockstep", name)
    mkdirSync(this.root, { recursive: true, mode: 0o700 })
    writeFileSync(this.path("../.gitignore"), "*\n")
    const holder = this.read(LOCK_FILE)
    if (holder !== undefined && isOtherLiveProcess(Number(holder)))
      throw new Failure(
        "refused",
        `another lockstep dev (process ${holder}) is already running this actors module. Nothing was changed.`,
        `stop that process; if that process is not lockstep dev, delete the stale lock file ${this.path(LOCK_FILE)}`,
      )
    if (holder !== undefined) rmSync(this.path(LOCK_FILE))
    writeFileSync(this.path(LOCK_FILE), String(process.pid), { flag: "wx" })
  }

  path(name: string): string {
    return join(this.root, name)
  }

  read(name: string): string | undefined {
    return existsSync(this.path(name)) ? readFileSync(this.path(name), "utf8") : undefined
  }

  /** Writes a file atomically. */
  write(name: string, text: string): void {
    writeFileSync(this.path(`${name}.part`), text)
    renameSync(this.path(`${name}.part`), this.path(name))
  }

  clear(spared: ReadonlyArray<string>): void {
    for (const name of readdirSync(this.root))
      if (name !== LOCK_FILE && !spared.includes(name))
        rmSync(this.path(name), { recursive: true, maxRetries: 10 }) // Windows frees files late
  }

  [Symbol.dispose](): void {
    for (const name of [RUNNING_FILE, LOCK_FILE]) rmSync(this.path(name), { force: true })
  }
}

/**
 * Name of the lock file, which contains the ID of the process that holds the lock. The lock is considered
 * stale only if that process has exited. A lock with a timeout, as in the proper-lockfile package, would
 * expire while its holder is suspended or paused in a debugger.
 */
const LOCK_FILE = "pid"

function findProjectRoot(folder: string): string | undefined {
  if (existsSync(join(folder, "package.json"))) return folder
  return dirname(folder) === folder ? undefined : findProjectRoot(dirname(folder))
}
