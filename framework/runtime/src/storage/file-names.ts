import type { ReplicaLocation } from "../telemetry/replica-location.ts"

/** Returns the start of the names of a replica's files for one partition. A dot and the kind of file follow it. */
export function fileStemOf({ group, partition, replica }: ReplicaLocation): string {
  return `${group}-${partition}-${replica}`
}
