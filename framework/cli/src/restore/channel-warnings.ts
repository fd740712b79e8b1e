import { type Connection, listGroups } from "@lockstep/nats"
import { hasMessaging, linkedGroupsOf } from "../manifest/links.ts"
import type { RestoreTarget } from "./target.ts"

const ADVICE = "Once the replicas run, compare both ends with lockstep channels (docs/operating/backup.md)."

/**
 * Returns a warning for each restored group whose channels may not continue. `archived` names the groups of the
 * archive, and is undefined for a rebuild from replicas, whose partitions stopped at different moments.
 */
export async function describeChannelRisks(
  connection: Connection,
  targets: ReadonlyArray<RestoreTarget>,
  archived: ReadonlyArray<string> | undefined,
): Promise<ReadonlyArray<string>> {
  const messaging = targets.filter(({ group }) => hasMessaging(group.classes.actors))
  if (messaging.length === 0) return []
  const known = new Set<string>([
    ...(await listGroups(connection)),
    ...(archived ?? []),
    ...targets.map(({ name }) => name),
  ])
  return messaging.flatMap(({ name, saved, isSmaller, group: { manifest } }) => {
    const linked = linkedGroupsOf(manifest, name).filter((other) => known.has(other))
    if (archived === undefined)
      return linked.length > 0 || saved.partitions > 1
        ? `Warning: if group ${name} loses calls, its channels may stall. ${ADVICE}`
        : []
    const others = linked.filter((other) => !targets.some((target) => target.name === other))
    const resets = others
      .flatMap((other) => [`${name} ${other}`, `${other} ${name}`])
      .map((ends) => `\n  lockstep channels reset ${ends}`)
    const when = isSmaller ? ", run these before lockstep apply, and again after its split" : ""
    return others.length > 0
      ? `Warning: group ${name} is restored without ${others.join(", ")}. Unless both sides come from one backup, their channels stall if they have carried messages since. ${ADVICE} To give up those messages${when}:${resets.join("")}`
      : []
  })
}
