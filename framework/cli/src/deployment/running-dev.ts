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

/**
 * Returns the `lockstep dev` commands that run in the project at `folder`, or else in the nearest project above
 * it. Each actors module of a project can have one.
 */
export function findRunningDevs(folder = "."): ReadonlyArray<RunningDev> {
  const [root, parent] = [resolve(folder, ".lockstep"), dirname(resolve(folder))]
  const found = (existsSync(root) ? readdirSync(root) : []).flatMap((name) => read(join(root, name)) ?? [])
  return found.length > 0 || parent === resolve(folder) ? found : findRunningDevs(parent)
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
