import { existsSync, readdirSync, readFileSync } from "node:fs"
import { dirname, join, resolve } from "node:path"

/** A `lockstep dev` that is ready for calls. The command keeps this record in its state folder while it runs. */
export interface RunningDev {
  readonly pid: number
  /** The absolute path of the actors module. */
  readonly file: string
  /** The URL of the nats-server. */
  readonly servers: string
  /** The default group. Earlier versions, whose default group is `main`, do not record it. */
  readonly group?: string
  readonly groups: ReadonlyArray<string>
  /** The URL of the page. */
  readonly page: string
  /** The URL of the HTTP gateway. */
  readonly gateway: string
}

export const RUNNING_FILE = "running.json"
/** The store of the nats-server, in a state folder. */
export const LOG_FOLDER = "log"

/**
 * Returns the `lockstep dev` commands that run in the project at `folder`, or else in the nearest project above
 * it. Each actors module of a project can have one.
 */
export function findRunningDevs(folder = "."): ReadonlyArray<RunningDev> {
  const parent = dirname(resolve(folder))
  const found = stateFoldersIn(folder).flatMap((stateFolder) => read(stateFolder) ?? [])
  return found.length > 0 || parent === resolve(folder) ? found : findRunningDevs(parent)
}

/** Whether `lockstep dev` has run wherever `findRunningDevs` looks, even if it has stopped. */
export function hasDevState(folder = "."): boolean {
  const parent = dirname(resolve(folder))
  const hasOwn = stateFoldersIn(folder).some((stateFolder) => existsSync(join(stateFolder, LOG_FOLDER)))
  return hasOwn || (parent !== resolve(folder) && hasDevState(parent))
}

function stateFoldersIn(project: string): ReadonlyArray<string> {
  const root = resolve(project, ".lockstep")
  return existsSync(root) ? readdirSync(root).map((name) => join(root, name)) : []
}

function read(stateFolder: string): RunningDev | undefined {
  try {
    const record = JSON.parse(readFileSync(join(stateFolder, RUNNING_FILE), "utf8")) as RunningDev // our own format
    return isOtherLiveProcess(record.pid) ? record : undefined // a killed command leaves its record
  } catch {
    return undefined // no command runs there
  }
}

export function isOtherLiveProcess(pid: number): boolean {
  try {
    return pid > 0 && pid !== process.pid && process.kill(pid, 0)
  } catch {
    return false
  }
}
