import type { GroupName, Partition, ReplicaId } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import { ATTRIBUTES, DESTINATION_TEMPLATES } from "./names.ts"

/** Identifies one replica of one partition of a group. */
export interface ReplicaLocation {
  readonly group: GroupName
  readonly partition: Partition
  readonly replica: ReplicaId
}

/** Returns the group, partition and replica attributes shared by all of a replica's telemetry. */
export function locationAttributes({
  group,
  partition,
  replica,
}: ReplicaLocation): Readonly<Record<string, string | number>> {
  return {
    [ATTRIBUTES.group]: group,
    [ATTRIBUTES.partition]: partition,
    [ATTRIBUTES.replica]: replica,
  }
}

/**
 * Returns the NATS subject that a replication mode sends commands to, and its template with `{group}` and
 * `{partition}` placeholders.
 */
export function messagingDestinationOf(
  { traits }: ReplicationMode,
  { group, partition }: Omit<ReplicaLocation, "replica">,
): { readonly template: string; readonly destination: string } {
  const template = traits.executes === "all" ? DESTINATION_TEMPLATES.log : DESTINATION_TEMPLATES.replica
  return {
    template,
    destination: template.replace("{group}", group).replace("{partition}", `${partition}`),
  }
}
