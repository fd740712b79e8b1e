import { existsSync, readdirSync } from "node:fs"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"

/** Returns the start of the names of a replica's files for one partition. A dot and the kind of file follow it. */
export function fileStemOf({ group, partition, replica }: ReplicaLocation): string {
  return `${group}-${partition}-${replica}`
}

/** Returns the names of all files that a replica has of one partition. */
export function partitionFilesIn(directory: string | undefined, of: ReplicaLocation): ReadonlyArray<string> {
  const names = directory !== undefined && existsSync(directory) ? readdirSync(directory) : []
  return names.filter((name) => name.startsWith(`${fileStemOf(of)}.`))
}

/** Whether a file belongs to an earlier log, or is evidence of a divergence, damage or an erasure. Only an operator deletes those. */
export function isPutAside(name: string): boolean {
  return /\.(sqlite|journal)\.(of|diverged-at|damaged-at)-/.test(name) || name.endsWith(".erased-1")
}
