import { GroupName, Partition, partitionOf, SEMANTICS_VERSION } from "@lockstep/core"
import { decodeMessagingEntry, type ReplicaOutput } from "@lockstep/replication"
import { value } from "../harness/call.ts"
import { Cluster } from "../harness/cluster.ts"
import type { Node } from "../harness/node.ts"
import { Agent, mode, type Note } from "./agent.ts"

/** A state machine group in memory. The entries of all its replicas wait for one disk, which stores one per step. */
export class PartitionedGroup {
  readonly partitions: ReadonlyArray<Cluster>
  /** The entries that wait for the disk. */
  readonly queue: Array<() => void> = []
  readonly counts = { packets: 0, lookups: 0 }
  /** The key of one actor in each partition. */
  readonly #keys: Array<string> = []

  constructor(count: number, semantics = SEMANTICS_VERSION) {
    this.partitions = Array.from({ length: count }, (_, i) =>
      clusterOf(this, { partition: Partition(i), partitions: count, semantics }),
    )
    for (let i = 0; i < 20 * count; i++)
      this.#keys[partitionOf({ type: "Agent", key: `${i}` }, { partitions: count })] = `${i}`
    this.advance(500, 500)
  }

  /** Lets each partition send a note to each. */
  broadcast(note: string): void {
    const script = this.#keys.map((to) => ({ send: [{ note }], to }))
    for (const [i, key] of this.#keys.entries()) this.partitions[i]?.call("run", key, script)
  }

  /** The number of notes that have arrived. */
  get delivered(): number {
    const states = this.partitions.map(
      (one, i) => value(one.call("read", this.#keys[i] ?? "")) as { notes: Array<Note> },
    )
    return states.flatMap(({ notes }) => notes).length
  }

  get entries() {
    return this.partitions.flatMap(({ log }) =>
      log.entries.flatMap(({ payload }) => decodeMessagingEntry(payload) ?? []),
    )
  }

  advance(ms: number, stepMs: number): void {
    for (let left = ms; left > 0; left -= stepMs) {
      this.queue.shift()?.()
      for (const cluster of this.partitions) {
        cluster.nowMs += stepMs
        for (const node of cluster.nodes.values()) node.step({ _tag: "Wake" })
        cluster.run()
      }
    }
  }
}

/** The class is local because `Cluster`'s constructor already needs the place. */
function clusterOf(
  group: PartitionedGroup,
  place: { partition: Partition; partitions: number; semantics: number },
): Cluster {
  const { counts, queue } = group
  class PartitionCluster extends Cluster {
    override get membership() {
      return { ...super.membership, group: GroupName("near"), ...place }
    }

    override carryOut(node: Node, output: ReplicaOutput): void {
      const from = this.membership
      if (output._tag === "LookUpRosters") {
        counts.lookups++
        const rosters = Array.from({ length: place.partitions }, () => from.roster)
        // A lookup serves all partitions of a process.
        for (const one of [node, ...(group.partitions ?? []).map((cluster) => cluster.node(node.name))])
          one.step({ _tag: "PeerRosters", group: output.group, rosters })
      } else if (output._tag === "Publish") {
        counts.packets++
        for (const one of group.partitions[output.to.partition]?.nodes.values() ?? [])
          one.inbox.push({ _tag: "Channel", from, replica: node.name, bytes: output.bytes })
      } else if (output._tag === "Append") queue.push(() => super.carryOut(node, output))
      else super.carryOut(node, output)
    }
  }
  return new PartitionCluster(mode, { actors: [Agent] })
}
