import { type ActorClass, defineActor } from "@lockstep/actor"
import { GroupName, OPERATOR_SOURCE, ReplicaId } from "@lockstep/core"
import {
  DEFAULT_MESSAGING_LIMITS,
  encodeMessagingEntry,
  type MessagingLimits,
  type OutboxChange,
  type ReplicaOutput,
} from "@lockstep/replication"
import { type ChannelPacket, decodeChannelPacket } from "../../src/messaging/delivery/packet.ts"
import { decodeMessagingEntry } from "../../src/outbox/entry.ts"
import { type Call, value } from "../harness/call.ts"
import { Cluster } from "../harness/cluster.ts"
import type { Node } from "../harness/node.ts"
import { Agent, Far, mode, type Note, type Step } from "./agent.ts"

export const R0 = ReplicaId("r0")

/** A channel packet on its way. */
export interface Sent {
  readonly from: Group
  readonly replica: ReplicaId
  readonly bytes: Uint8Array
  readonly packet: ChannelPacket | undefined
}

export type Group = ReturnType<typeof groupOf>

/** Two linked state machine groups in memory, `near` and `far`, with one clock. */
export class World {
  readonly near: Group
  far: Group
  inFlight: Array<Sent> = []
  /** Decides which packets the network loses. */
  isLost: (sent: Sent) => boolean = () => false

  constructor(nearClass: ActorClass = Agent) {
    this.near = groupOf(this, nearClass)
    this.far = groupOf(this, Far)
    for (const [own, other] of [[this.near, this.far] as const, [this.far, this.near] as const])
      own.change({ _tag: "Link", links: [{ group: other.name, partitions: 1, quorum: 2, classes: [] }] })
    this.run()
  }

  /** Delivers everything that is on its way, without advancing time. */
  run(): void {
    do {
      for (const sent of this.inFlight.splice(0)) if (!this.isLost(sent)) this.deliver(sent)
      this.near.run()
      this.far.run()
    } while (this.inFlight.length > 0)
  }

  deliver({ from, replica, bytes }: Omit<Sent, "packet">): void {
    const to = from === this.near ? this.far : this.near
    for (const node of to.nodes.values())
      node.step({ _tag: "Channel", from: from.membership, replica, bytes })
  }

  /** Advances time in ticks of `stepMs`. */
  advance(ms: number, stepMs = mode.tickMs): void {
    for (let left = ms; left > 0; left -= stepMs) {
      for (const group of [this.near, this.far]) {
        group.nowMs += Math.min(stepMs, left)
        for (const node of group.nodes.values()) node.step({ _tag: "Tick" })
        group.tick(0)
      }
      this.run()
    }
  }
}

/** The class is local because `Cluster`'s constructor already needs the group's name. */
function groupOf(world: World, actorClass: ActorClass) {
  const name = GroupName(defineActor(actorClass).group ?? "")
  class LinkedCluster extends Cluster {
    readonly name = name

    override get membership() {
      return { ...super.membership, group: name }
    }

    override carryOut(node: Node, output: ReplicaOutput): void {
      if (output._tag === "LookUpRosters")
        node.inbox.push({ _tag: "PeerRosters", group: output.group, rosters: [this.membership.roster] })
      else if (output._tag !== "Publish") super.carryOut(node, output)
      else {
        const { bytes } = output
        world.inFlight.push({ from: this, replica: node.name, bytes, packet: decodeChannelPacket(bytes) })
      }
    }

    /** The outbox of the first replica that runs. */
    get outbox() {
      const outbox = [...this.nodes.values()]
        .find(({ protocol }) => protocol)
        ?.protocol?.status.messaging?.().outbox
      if (outbox === undefined) throw new Error("no replica runs")
      return outbox
    }

    /** Runs a script at an agent, and delivers everything that follows. */
    do(key: string, ...script: ReadonlyArray<Step>): Call {
      const call = this.call("run", key, script)
      world.run()
      return call
    }

    stateOf(key: string) {
      return value(this.call("read", key)) as { notes: ReadonlyArray<Note>; runs: number }
    }

    texts(key: string): ReadonlyArray<string> {
      return this.stateOf(key).notes.map(({ text }) => text)
    }

    change(change: OutboxChange): void {
      const revision = this.outbox.settings.revision + 1
      this.put(encodeMessagingEntry({ _tag: "Change", revision, id: "test", change }), OPERATOR_SOURCE)
      this.run()
    }

    limit(limits: Partial<MessagingLimits>): void {
      this.change({ _tag: "Limits", limits: { ...DEFAULT_MESSAGING_LIMITS, ...limits } })
    }

    /** The writers of the log's messaging entries of one kind. */
    writersOf(kind: string): ReadonlyArray<string> {
      return this.log.entries
        .filter((entry) => decodeMessagingEntry(entry.payload)?._tag === kind)
        .map(({ source }) => source)
    }

    /** The events that the first replica has reported. */
    get events() {
      return this.seen.events.flatMap(({ from, event }) => (from === this.names[0] ? [event] : []))
    }

    restartAll(): void {
      for (const replica of this.names) this.restart(replica)
      world.run()
    }

    /** The distinct states of the replicas. */
    get digests(): ReadonlySet<string> {
      return new Set(this.names.map((replica) => this.replica(replica).status.stateDigest()))
    }
  }
  const group = new LinkedCluster(mode, { actors: [actorClass], checkpointEveryBatches: 7 })
  group.nowMs = 10_000_000
  return group
}
