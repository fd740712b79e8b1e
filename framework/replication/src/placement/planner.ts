import { invariant, type ReplicaId, type Roster } from "@lockstep/core"
import type { ReplicationMode } from "../protocol/mode.ts"

/** A replica on which partitions can be placed. */
export interface PoolMember {
  readonly name: ReplicaId
  readonly host: string
  readonly zone: string
}

/** The conditions that the voters of every partition meet. They also have different hosts. */
export interface PlacementRules {
  readonly voters: number
  /** The number of voters that may fail together with their zone. */
  readonly zoneVotersMax: number
}

type Members = Pick<Roster, "voters" | "standbys">

/** Returns the rules under which a partition survives the loss of a zone, if its mode tolerates any fault. */
export function placementRulesOf(
  { replicas, quorum, traits }: Pick<ReplicationMode, "replicas" | "quorum" | "traits">,
  voters: number,
): PlacementRules {
  if (replicas === 1) return { voters, zoneVotersMax: voters }
  // A primary's acknowledged write may be on only `quorum` disks.
  const spare = Math.min(voters - quorum, traits.decides === "primary" ? quorum - 1 : voters)
  return { voters, zoneVotersMax: Math.max(1, spare) }
}

/** Returns why no partition can be placed on the pool, or undefined if all can. */
export function placementObstacleOf(
  pool: ReadonlyArray<PoolMember>,
  rules: PlacementRules,
): string | undefined {
  const { voters, zoneVotersMax } = rules
  const hosts = Map.groupBy(pool, ({ host }) => host)
  for (const [host, members] of hosts)
    if (new Set(members.map(({ zone }) => zone)).size > 1)
      return `the replicas of host ${host} name different zones, but they fail together`
  if (hosts.size < voters)
    return `a partition's ${voters} voters need ${voters} different hosts, but the replicas have only ${hosts.size}`
  const share = zoneShareOf(pool, voters)
  if (share <= zoneVotersMax) return undefined
  const zones = [...new Set(pool.map(({ zone }) => zone))].join(", ")
  return `one zone would hold ${share} of a partition's ${voters} voters, but a partition survives the loss of only ${zoneVotersMax} (the zones are ${zones})`
}

/**
 * Returns the voters that each partition should have. A new partition has no members. The plan first replaces the
 * voters that have left the pool or break a rule. It then moves partitions from the fullest replica to the emptiest,
 * while that helps. Planning its own result therefore changes nothing.
 */
export function planPlacement(
  pool: ReadonlyArray<PoolMember>,
  rosters: ReadonlyArray<Members>,
  rules: PlacementRules,
): ReadonlyArray<ReadonlyArray<ReplicaId>> {
  invariant(placementObstacleOf(pool, rules) === undefined, "the pool can hold a partition")
  const plan = new Plan(pool, rosters, rules.voters)
  plan.repair()
  while (plan.improve());
  return plan.voters
}

/** Returns the number of a partition's voters in its fullest zone, if they are spread as widely as possible. */
export function zoneShareOf(pool: ReadonlyArray<PoolMember>, voters: number): number {
  const hostCounts = Array.from(
    Map.groupBy(pool, ({ zone }) => zone).values(),
    (members) => new Set(members.map(({ host }) => host)).size,
  )
  const roomAt = (share: number): number => hostCounts.reduce((sum, hosts) => sum + Math.min(hosts, share), 0)
  let share = 1
  while (roomAt(share) < voters) share++
  return share
}

interface PlannedPartition {
  readonly roster: Members
  readonly voters: Set<PoolMember>
}

class Plan {
  readonly #pool: ReadonlyArray<PoolMember>
  readonly #size: number
  readonly #zoneShare: number
  readonly #partitions: ReadonlyArray<PlannedPartition>
  readonly #hosted = new Map<PoolMember, Set<PlannedPartition>>()
  readonly #hosts: ReadonlyMap<string, { readonly workers: number; partitions: number }>

  constructor(pool: ReadonlyArray<PoolMember>, rosters: ReadonlyArray<Members>, size: number) {
    this.#pool = pool
    this.#size = size
    this.#zoneShare = zoneShareOf(pool, size)
    this.#partitions = rosters.map((roster) => ({ roster, voters: new Set() }))
    const hosts = Map.groupBy(pool, ({ host }) => host)
    this.#hosts = new Map([...hosts].map(([host, { length }]) => [host, { workers: length, partitions: 0 }]))
    for (const partition of this.#partitions)
      for (const member of pool)
        if (partition.roster.voters.includes(member.name)) this.#add(partition, member)
  }

  /** A new voter takes the place of the one that it replaces, because the place selects a checkpoint's shard. */
  get voters(): ReadonlyArray<ReadonlyArray<ReplicaId>> {
    return this.#partitions.map(({ roster, voters }) => {
      const names = this.#pool.filter((member) => voters.has(member)).map(({ name }) => name)
      const added = names.filter((name) => !roster.voters.includes(name))
      return [
        ...roster.voters.flatMap((name) => (names.includes(name) ? name : (added.shift() ?? []))),
        ...added,
      ]
    })
  }

  /** Makes every partition meet the rules, with as many of its voters as they allow. */
  repair(): void {
    for (const partition of this.#partitions) {
      const before = [...partition.voters]
      for (const member of before) this.#remove(partition, member)
      this.#fill(partition, before)
    }
    for (const partition of this.#partitions) {
      if (partition.voters.size < this.#size) this.#fill(partition, this.#pool)
      invariant(partition.voters.size === this.#size, "every partition has its voters")
    }
  }

  /** Moves one partition to a replica that has at least two fewer. Returns false if no partition can move. */
  improve(): boolean {
    const ranked = this.#pool.toSorted(
      (a, b) => this.#loadOf(a) - this.#loadOf(b) || this.#compareHosts(a, b),
    )
    for (const from of ranked.toReversed())
      for (const to of ranked) {
        if (this.#loadOf(from) - this.#loadOf(to) < 2) break
        const [partition] = [...(this.#hosted.get(from) ?? [])]
          .filter((one) => this.#fits(one, to, from))
          .toSorted((a, b) => costOf(a, to) - costOf(a, from) - (costOf(b, to) - costOf(b, from)))
        if (partition === undefined) continue
        this.#remove(partition, from)
        this.#add(partition, to)
        return true
      }
    return false
  }

  #fill(partition: PlannedPartition, candidates: ReadonlyArray<PoolMember>): void {
    const ranked = candidates.toSorted(
      (a, b) =>
        costOf(partition, a) - costOf(partition, b) ||
        this.#loadOf(a) - this.#loadOf(b) ||
        this.#compareHosts(a, b),
    )
    for (const member of ranked)
      if (partition.voters.size < this.#size && this.#fits(partition, member)) this.#add(partition, member)
  }

  #fits({ voters }: PlannedPartition, member: PoolMember, replaced?: PoolMember): boolean {
    const others = [...voters].filter((voter) => voter !== replaced)
    if (others.some(({ host }) => host === member.host)) return false
    return others.filter(({ zone }) => zone === member.zone).length < this.#zoneShare
  }

  #add(partition: PlannedPartition, member: PoolMember): void {
    partition.voters.add(member)
    this.#hosted.set(member, (this.#hosted.get(member) ?? new Set()).add(partition))
    this.#hostOf(member).partitions++
  }

  #remove(partition: PlannedPartition, member: PoolMember): void {
    partition.voters.delete(member)
    this.#hosted.get(member)?.delete(partition)
    this.#hostOf(member).partitions--
  }

  #loadOf(member: PoolMember): number {
    return this.#hosted.get(member)?.size ?? 0
  }

  /** Orders replicas by the number of partitions per worker of their hosts. */
  #compareHosts(a: PoolMember, b: PoolMember): number {
    const [first, second] = [this.#hostOf(a), this.#hostOf(b)]
    return first.partitions / first.workers - second.partitions / second.workers
  }

  #hostOf({ host }: PoolMember): { readonly workers: number; partitions: number } {
    const found = this.#hosts.get(host)
    invariant(found !== undefined, "a plan uses only the pool's hosts")
    return found
  }
}

/** Ranks the work of making `member` a voter. The standby of an interrupted move has already copied the state. */
function costOf({ roster }: PlannedPartition, { name }: PoolMember): number {
  if (roster.voters.includes(name)) return 0
  return roster.standbys.includes(name) ? 1 : 2
}
