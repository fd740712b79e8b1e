import { accessSync, constants, readFileSync, renameSync, writeFileSync } from "node:fs"
import { join, resolve } from "node:path"
import type { Manifest } from "../manifest/manifest.ts"

/** The remedy for a group whose log has disappeared. */
export const LOST_LOG_ADVICE =
  "if lockstep restore is running, wait for it, and if it was interrupted, run it again. Otherwise check that the servers have their data disks. If the log is lost, run lockstep restore FILE, or lockstep restore --from-replicas (docs/operating/recovery.md)"

/** The remedy for a missing group, when this machine cannot tell whether the group is new or has lost its log. */
export const MISSING_GROUP_ADVICE = `for a new group, run lockstep apply. If the group has existed: ${LOST_LOG_ADVICE}`

/** Explains that the manifest's group is not on the servers, and says what to do. */
export function describeMissingGroup(manifest: Manifest): {
  readonly message: string
  readonly next: string
} {
  const { group } = manifest
  if (isGroupRecorded(manifest))
    return {
      message: `group ${group} has existed, but its log is missing from the NATS servers.`,
      next: LOST_LOG_ADVICE,
    }
  return {
    message: `group ${group} does not exist on the NATS servers.`,
    next: MISSING_GROUP_ADVICE,
  }
}

/** Whether a command on this machine has ever found the manifest's group on the servers. */
export function isGroupRecorded(manifest: Manifest): boolean {
  return recordedGroupsOf(manifest).includes(manifest.group)
}

/** Returns the groups that commands on this machine have ever found on the servers. */
export function recordedGroupsOf(manifest: Manifest): ReadonlyArray<string> {
  return [...readRecord(manifest).keys()]
}

/** Returns the group's number of partitions when a command on this machine last found it. */
export function recordedPartitionsOf(manifest: Manifest): number | undefined {
  const { logIds }: { readonly logIds?: unknown } = readRecord(manifest).get(manifest.group) ?? {}
  return Array.isArray(logIds) ? logIds.length : undefined
}

/** Whether this machine can keep the record. In a container, the keys are on a read-only volume. */
export function canRecordGroups({ folder, keys }: Manifest): boolean {
  try {
    accessSync(resolve(folder, keys), constants.W_OK)
    return true
  } catch {
    return false
  }
}

/**
 * Records beside the keys that the manifest's group exists. A folder that cannot be written is no error:
 * `apply` then asks every replica instead.
 */
export function recordGroup(manifest: Manifest, logIds: ReadonlyArray<string>): void {
  const record = readRecord(manifest)
  if (JSON.stringify(record.get(manifest.group)) === JSON.stringify({ logIds })) return
  record.set(manifest.group, { logIds })
  const file = recordPathOf(manifest)
  try {
    writeFileSync(`${file}.new`, `${JSON.stringify(Object.fromEntries(record), undefined, 2)}\n`)
    renameSync(`${file}.new`, file)
  } catch {
    // see `canRecordGroups`
  }
}

function readRecord(manifest: Manifest): Map<string, unknown> {
  try {
    return new Map(Object.entries(JSON.parse(readFileSync(recordPathOf(manifest), "utf8"))))
  } catch {
    return new Map()
  }
}

function recordPathOf({ folder, keys }: Manifest): string {
  return join(resolve(folder, keys), "groups.json")
}
