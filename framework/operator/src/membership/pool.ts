import { type ReplicaId, type Roster, ROSTER_REPLICAS_MAX } from "@lockstep/core"
import type { GroupPlacement } from "@lockstep/nats"
import {
  placementObstacleOf,
  placementRulesOf,
  planPlacement,
  type ReplicationMode,
} from "@lockstep/replication"
import { parseReplicaIds } from "@lockstep/runtime"

/** The host and the zone of a replica. The voters of a partition have different hosts, and spread over the zones. */
export interface ReplicaLocation {
  /** The machine. Default: the replica has one of its own. */
  readonly host?: string | undefined
  /** The failure domain, such as a rack or a building. Default: the host. */
  readonly zone?: string | undefined
}

/** The replicas over which a group's partitions are spread. */
export interface Pool {
  /** The replication mode of the group's classes. If they differ, pass the one with the largest quorum. */
  readonly mode: ReplicationMode
  /** The names of all replicas that should host partitions, at most 1,024. */
  readonly replicas: ReadonlyArray<string>
  /** The location of each replica, by its name. Default: each has a host and a zone of its own. */
  readonly locations?: Readonly<Record<string, ReplicaLocation>> | undefined
  /** Number of replicas that host each partition, at most 32. */
  readonly voters: number
}

const POOL_REPLICAS_MAX = 1024
/** A roster lists both the old and the new voters during a move. */
const VOTERS_MAX = ROSTER_REPLICAS_MAX / 2

/** Returns the voters that each partition should have. Throws TypeError if the pool cannot hold a partition. */
export function planVoters(
  pool: Pool,
  rosters: ReadonlyArray<Pick<Roster, "voters" | "standbys">>,
): ReadonlyArray<ReadonlyArray<ReplicaId>> {
  const members = parseReplicaIds(pool.replicas).map((name) => {
    const { host = name, zone = host } = pool.locations?.[name] ?? {}
    return { name, host, zone }
  })
  const rules = placementRulesOf(pool.mode, pool.voters)
  const obstacle = mistakeIn(pool) ?? placementObstacleOf(members, rules)
  if (obstacle !== undefined)
    throw new TypeError(`The partitions cannot be placed: ${obstacle}. Nothing was changed.`)
  return planPlacement(members, rosters, rules)
}

/** Places the partitions of a new group. Throws like {@link planVoters}. */
export function firstPlacementOf(pool: Pool, partitions: number): GroupPlacement {
  const empty = Array.from({ length: partitions }, () => ({ voters: [], standbys: [] }))
  return { voters: pool.voters, founders: planVoters(pool, empty) }
}

function mistakeIn({ mode, replicas, voters }: Pool): string | undefined {
  if (!mode.uses.includes("log"))
    return `\`voters\` is for stateMachine and primaryBackup, but the mode is ${mode.kind}`
  if (!Number.isSafeInteger(voters) || voters < mode.replicas || voters > VOTERS_MAX)
    return `\`voters\` must be an integer from ${mode.replicas}, which the mode needs, to ${VOTERS_MAX}, not ${JSON.stringify(voters)}`
  if (replicas.length > POOL_REPLICAS_MAX)
    return `a pool has at most ${POOL_REPLICAS_MAX} replicas, not ${replicas.length}`
  return undefined
}
