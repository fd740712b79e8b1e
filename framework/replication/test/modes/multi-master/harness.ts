import { Command, Query, Replicated } from "@lockstep/actor"
import { crdt, lastWriteWins, multiMaster, ORSet, PNCounter } from "@lockstep/replication"
import type { ReplicaId } from "@lockstep/core"
import { value } from "../../harness/call.ts"
import { CLIENT } from "../../harness/network.ts"
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts"

export const latest = multiMaster({ conflicts: lastWriteWins(), replicas: 3 })

@Replicated({ name: "Note", version: 1, mode: latest })
export class Note {
  text = ""
  edits = 0

  @Command()
  write(text: string): number {
    this.text = text
    return ++this.edits
  }

  @Query()
  get(): string {
    return this.text
  }
}

export const merging = multiMaster({ conflicts: crdt(), replicas: 3 })

@Replicated({ name: "Basket", version: 1, mode: merging })
export class Basket {
  readonly total = new PNCounter()
  readonly items = new ORSet<string>()

  @Command()
  add(amount: number): number {
    this.total.add(amount)
    return this.total.value
  }

  @Command()
  put(item: string): void {
    this.items.add(item)
  }

  @Command()
  take(item: string): void {
    this.items.remove(item)
  }

  @Query()
  get(): number {
    return this.total.value
  }

  @Query()
  list(): ReadonlyArray<string> {
    return this.items.values
  }
}

/** Returns a cluster of three connected replicas that host `Basket`. */
export function baskets(options: ClusterOptions = {}): Cluster {
  const cluster = new Cluster(merging, { actors: [Basket], ...options })
  cluster.client.reads = "eventual"
  cluster.advance(100)
  return cluster
}

/** Returns a cluster of three connected replicas that host `Note`. */
export function notes(options: ClusterOptions = {}): Cluster {
  const cluster = new Cluster(latest, { actors: [Note], ...options })
  cluster.client.reads = "eventual"
  cluster.advance(100)
  return cluster
}

/** Returns the distinct state digests of the running replicas: exactly one after convergence. */
export function states({ nodes }: Cluster): ReadonlySet<string> {
  const all = [...nodes.values()].flatMap(({ protocol }) => protocol?.status.stateDigest() ?? [])
  return new Set(all)
}

/**
 * Isolates the client with this replica and lets it switch to it. The other replicas still reach each other.
 */
export function turnTo(cluster: Cluster, name: ReplicaId): void {
  cluster.network.partition([[CLIENT, name], cluster.names.filter((other) => other !== name)])
  const call = cluster.call("get", "nothing")
  cluster.advance(2000)
  value(call)
}

/** Makes a call, advances time by 2 s, and returns the result. */
export function ask(cluster: Cluster, member: string, key: string, ...args: ReadonlyArray<unknown>): unknown {
  const call = cluster.call(member, key, ...args)
  cluster.advance(2000)
  return value(call)
}

/** Heals the network, restarts stopped replicas, and advances time by 3 s. */
export function heal(cluster: Cluster): void {
  cluster.network.cut.clear()
  cluster.network.partition([])
  cluster.network.isLost = () => false
  for (const name of cluster.names) if (cluster.node(name).protocol === undefined) cluster.restart(name)
  cluster.advance(3000)
}
