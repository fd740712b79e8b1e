// Provides a temporary folder in memory, if the machine has room. Servers and replicas sync every write, which on a
// disk costs a nats-server about as much processor time as the rest of its work.
import { accessSync, constants, mkdtempSync, rmSync, statfsSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { TestProject } from "vitest/node"

declare module "vitest" {
  interface ProvidedContext {
    readonly memoryFolder: string | undefined
  }
}

const MEMORY = "/dev/shm"

/** A server reserves each log's size limit, although tests write only a few megabytes. */
const FREE_BYTES_MIN = 12 * 1024 ** 3

/** Vitest's global setup. Returns the teardown. A TMPDIR that the user has set is respected. */
export function setup(project: TestProject): (() => void) | undefined {
  if (process.env["TMPDIR"] !== undefined || !hasRoom()) return undefined
  const folder = mkdtempSync(join(MEMORY, "lockstep-"))
  if (allowsPrograms(folder)) project.provide("memoryFolder", folder)
  return () => rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
}

function hasRoom(): boolean {
  try {
    const { bavail, bsize } = statfsSync(MEMORY)
    return bavail * bsize >= FREE_BYTES_MIN
  } catch {
    return false // not Linux
  }
}

/** Tests install programs into their folders, which a `noexec` mount would refuse to run. */
function allowsPrograms(folder: string): boolean {
  const program = join(folder, "program")
  writeFileSync(program, "", { mode: 0o700 })
  try {
    accessSync(program, constants.X_OK)
    return true
  } catch {
    return false
  }
}
