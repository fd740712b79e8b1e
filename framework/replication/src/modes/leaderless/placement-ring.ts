import { digest, type ReplicaId } from "@lockstep/core"
import type { QuorumRules } from "./rules.ts"

/**
 * Actors are hashed into this many ranges, each with `BUCKETS_PER_RANGE` buckets. Clients and replicas of all
 * versions of Lockstep must agree on everything in this file.
 */
export const HASH_RANGE_COUNT = 256
export const BUCKETS_PER_RANGE = 16

/** The replicas responsible for one range of actors. */
export interface HashRangeReplicas {
  /** The n replicas that store the range, with the preferred coordinator first. */
  readonly owners: ReadonlyArray<ReplicaId>
  /**
   * The replicas that may store the range's actors, in order of preference. The n owner replicas come first.
   * With sloppy quorums, up to n more replicas follow, which substitute for unreachable owners.
   */
  readonly preferred: ReadonlyArray<ReplicaId>
  /**
   * A string that identifies this set of replicas and its preferred coordinator. Calls to different actors
   * can share a batch if the actors' hash ranges have the same `name`.
   */
  readonly name: string
}

/**
 * Assigns hash ranges of actors to replicas by rendezvous hashing (Thaler and Ravishankar 1998). When a
 * replica is added or removed, only the ranges that this replica gains or loses change owners.
 */
export class PlacementRing {
  readonly #seeds: ReadonlyArray<readonly [ReplicaId, number]>
  readonly #rules: QuorumRules
  readonly #routes: Array<HashRangeReplicas | undefined> = Array.from({ length: HASH_RANGE_COUNT })

  constructor(voters: ReadonlyArray<ReplicaId>, rules: QuorumRules) {
    this.#seeds = voters.toSorted().map((voter) => [voter, Number.parseInt(digest(voter).slice(0, 8), 16)])
    this.#rules = rules
  }

  route(range: number): HashRangeReplicas {
    return (this.#routes[range] ??= this.#rank(range))
  }

  /** Returns the replicas that are responsible for the actor with this id. */
  routeOf(id: string): HashRangeReplicas {
    return this.route(hashRangeOfActor(id))
  }

  #rank(range: number): HashRangeReplicas {
    const { n, sloppy } = this.#rules
    const weight = (seed: number): number => mixBits(seed ^ mixBits(range + 1))
    const ranked = this.#seeds.toSorted(([, a], [, b]) => weight(b) - weight(a)).map(([voter]) => voter)
    const [owners, preferred] = [ranked.slice(0, n), ranked.slice(0, sloppy ? 2 * n : n)]
    return { owners, preferred, name: [owners[0], ...owners.toSorted(), ...preferred.slice(n)].join() }
  }
}

export function hashRangeOfActor(id: string): number {
  return Math.floor(hashBucketOfActor(id) / BUCKETS_PER_RANGE)
}

/**
 * Hashes an actor id to its bucket. Uses the fast FNV-1a hash, because every call needs it on the client and
 * on each owner.
 */
export function hashBucketOfActor(id: string): number {
  let hash = 0x81_1c_9d_c5
  for (let i = 0; i < id.length; i++) hash = Math.imul(hash ^ id.charCodeAt(i), 0x01_00_01_93)
  return mixBits(hash) % (HASH_RANGE_COUNT * BUCKETS_PER_RANGE)
}

/** The MurmurHash3 finaliser: makes each output bit depend on all input bits. */
function mixBits(bits: number): number {
  const once = Math.imul(bits ^ (bits >>> 16), 0x85_eb_ca_6b)
  const twice = Math.imul(once ^ (once >>> 13), 0xc2_b2_ae_35)
  return (twice ^ (twice >>> 16)) >>> 0
}
