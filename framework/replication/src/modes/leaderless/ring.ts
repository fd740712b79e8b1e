import { digest, type ReplicaId } from "@lockstep/core"
import type { Rules } from "./rules.ts"

/** Actors are spread over so many ranges, and each range over so many buckets. Callers and replicas of all releases must agree on all of this file. */
export const RANGES = 256
export const RANGE_BUCKETS = 16

/** Where the actors of a range live. */
export interface Route {
  /** The n replicas that keep them, the preferred coordinator first. */
  readonly owners: ReadonlyArray<ReplicaId>
  /** The preference list: the owners, and in a sloppy quorum as many who may stand in for them. */
  readonly preferred: ReadonlyArray<ReplicaId>
  /** Actors whose routes have one name can share a batch. */
  readonly name: string
}

/** Rendezvous hashing (Thaler and Ravishankar 1998): a replica that comes or goes changes the owners of its own ranges only. */
export class Ring {
  readonly #seeds: ReadonlyArray<readonly [ReplicaId, number]>
  readonly #rules: Rules
  readonly #routes: Array<Route | undefined> = Array.from({ length: RANGES })

  constructor(voters: ReadonlyArray<ReplicaId>, rules: Rules) {
    this.#seeds = voters.toSorted().map((voter) => [voter, Number.parseInt(digest(voter).slice(0, 8), 16)])
    this.#rules = rules
  }

  route(range: number): Route {
    return (this.#routes[range] ??= this.#rank(range))
  }

  /** Of the actor with this id. */
  routeOf(id: string): Route {
    return this.route(rangeOf(id))
  }

  #rank(range: number): Route {
    const { n, sloppy } = this.#rules
    const weight = (seed: number): number => mixed(seed ^ mixed(range + 1))
    const ranked = this.#seeds.toSorted(([, a], [, b]) => weight(b) - weight(a)).map(([voter]) => voter)
    const [owners, preferred] = [ranked.slice(0, n), ranked.slice(0, sloppy ? 2 * n : n)]
    return { owners, preferred, name: [owners[0], ...owners.toSorted(), ...preferred.slice(n)].join() }
  }
}

export function rangeOf(id: string): number {
  return Math.floor(bucketOf(id) / RANGE_BUCKETS)
}

/** By FNV-1a: each call needs it, at its caller and at each owner. */
export function bucketOf(id: string): number {
  let hash = 0x81_1c_9d_c5
  for (let i = 0; i < id.length; i++) hash = Math.imul(hash ^ id.charCodeAt(i), 0x01_00_01_93)
  return mixed(hash) % (RANGES * RANGE_BUCKETS)
}

/** Each bit depends on all that were given (the last step of MurmurHash3). */
function mixed(bits: number): number {
  const once = Math.imul(bits ^ (bits >>> 16), 0x85_eb_ca_6b)
  const twice = Math.imul(once ^ (once >>> 13), 0xc2_b2_ae_35)
  return (twice ^ (twice >>> 16)) >>> 0
}
