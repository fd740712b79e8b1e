import { invariant } from "@lockstep/core"

/** A partition's primary, and the replicas that can take its role now. */
export interface PrimaryChoice<Name> {
  readonly primary: Name
  readonly candidates: ReadonlyArray<Name>
}

/**
 * Returns the primary that each partition should have, so that the roles are spread as evenly as the candidates
 * allow. Primaries that are already spread evenly stay. The same plan serves the leaders of logs.
 */
export function planPrimaries<Name>(partitions: ReadonlyArray<PrimaryChoice<Name>>): ReadonlyArray<Name> {
  const plan = partitions.map(({ primary, candidates }) => ({ primary, candidates }))
  for (;;) {
    const roles = Map.groupBy(plan, ({ primary }) => primary)
    let chain
    for (const [replica] of [...roles].toSorted(([, a], [, b]) => b.length - a.length))
      chain ??= findRelief(replica, roles)
    if (chain === undefined) return plan.map(({ primary }) => primary)
    for (const { partition, to } of chain) partition.primary = to
  }
}

/** Finds the shortest chain of hand-overs that passes one role of `start` to a replica with at least two fewer. */
function findRelief<Name, Choice extends PrimaryChoice<Name>>(
  start: Name,
  roles: ReadonlyMap<Name, ReadonlyArray<Choice>>,
): ReadonlyArray<{ readonly partition: Choice; readonly to: Name }> | undefined {
  const count = roles.get(start)?.length
  invariant(count !== undefined, "only a primary needs relief")
  const chains = new Map<Name, ReadonlyArray<{ partition: Choice; to: Name }>>([[start, []]])
  for (const [replica, chain] of chains) {
    const own = roles.get(replica) ?? []
    if (own.length <= count - 2) return chain
    for (const partition of own)
      for (const to of partition.candidates)
        if (!chains.has(to)) chains.set(to, [...chain, { partition, to }])
  }
  return undefined
}
