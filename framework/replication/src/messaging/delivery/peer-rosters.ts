import type { GroupName, ReplicaId, Roster } from "@lockstep/core"
import type { PartitionAddress } from "../../outbox/address.ts"
import type { Link } from "../../outbox/settings.ts"

/** Minimum interval between two lookups of a group, so that a faulty replica cannot cause a flood of them. */
const LOOKUP_INTERVAL_MS_MIN = 500

/** Interval between the lookups of a group whose rosters seem current. It bounds the trust in a removed voter. */
const LOOKUP_INTERVAL_MS = 10_000

interface KnownGroup {
  rosters: ReadonlyArray<Roster>
  lookedUpMs: number
  adoptedMs: number
  isSuspect: boolean
}

/** The rosters of the partitions at the other ends of a partition's channels, read from the streams' metadata. */
export class PeerRosters {
  readonly #groups = new Map<GroupName, KnownGroup>()

  votersOf({ group, partition }: PartitionAddress): ReadonlyArray<ReplicaId> {
    return this.#groups.get(group)?.rosters[partition]?.voters ?? []
  }

  /** Takes the roster of each partition. The lookup may be that of another partition, and then saves this one its own. */
  adopt(group: GroupName, rosters: ReadonlyArray<Roster>, nowMs: number): void {
    Object.assign(this.#of(group), { rosters, adoptedMs: nowMs })
  }

  /** Notes the epoch that a packet claims. Another epoch than the known one is a reason for a lookup. */
  noteEpoch({ group, partition }: PartitionAddress, epoch: number): void {
    const known = this.#of(group)
    if (epoch !== known.rosters[partition]?.epoch) known.isSuspect = true
  }

  /** Whether to look the group up now. If so, records that it is. */
  takeLookup({ group, partitions }: Pick<Link, "group" | "partitions">, nowMs: number): boolean {
    const known = this.#of(group)
    const isUrgent = known.isSuspect || known.rosters.length < partitions
    const dueMs = isUrgent
      ? known.lookedUpMs + LOOKUP_INTERVAL_MS_MIN
      : Math.max(known.lookedUpMs, known.adoptedMs) + LOOKUP_INTERVAL_MS
    if (nowMs < dueMs) return false
    known.lookedUpMs = nowMs
    known.isSuspect = false
    return true
  }

  #of(group: GroupName): KnownGroup {
    const known = this.#groups.get(group) ?? {
      rosters: [],
      lookedUpMs: Number.NEGATIVE_INFINITY,
      adoptedMs: Number.NEGATIVE_INFINITY,
      isSuspect: false,
    }
    this.#groups.set(group, known)
    return known
  }
}
