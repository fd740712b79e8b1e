/** This version of Lockstep. A test compares it with the package's. */
export const LOCKSTEP_VERSION = "0.4.0"

/**
 * The oldest version whose clients and replicas can work beside this one. A new log records it, and later versions
 * can raise that record, so that a program which is too old for a group refuses to use it.
 */
export const LOCKSTEP_VERSION_MIN = "0.3.0"

export function isLaterVersion(version: string): boolean {
  return version.localeCompare(LOCKSTEP_VERSION, "en", { numeric: true }) > 0
}
