import {
  type ActorClass,
  type ActorDefinition,
  defineActor,
  defineActors,
  Executor,
  Quarantine,
} from "@lockstep/actor"
import { GroupName, OPERATOR_SOURCE, Partition, type ReplicaId } from "@lockstep/core"
import {
  type ClientLimits,
  DEFAULT_MESSAGING_LIMITS,
  encodeMessagingEntry,
  type MessagingLimits,
  type OutboxChange,
  primaryBackup,
  type ReplicaOutput,
  type ReplicationMode,
} from "@lockstep/replication"
import { decodeChannelPacket } from "../../../src/messaging/delivery/packet.ts"
import { type Call, value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"
import type { Node } from "../../harness/node.ts"
import { Agent, Far, type Note, type Step } from "../../messaging/agent.ts"

export const SYNCHRONOUS = primaryBackup({ replication: "synchronous" })
export const SEMI_SYNCHRONOUS = primaryBackup({ replication: "semi-synchronous" })

export interface LinkedGroupsOptions {
  readonly mode?: ReplicationMode
  readonly near?: ActorClass
  /** Whether replicas take the handlers for `async` methods. */
  readonly isAsync?: boolean
  /** The partition of `near`. Any but 0 is the child of a split. */
  readonly partition?: Partition
  readonly limits?: Partial<ClientLimits>
}

export type Group = ReturnType<typeof groupOf>

/** Two linked primary-backup groups in memory, `near` and `far`, with one clock and the real executor. */
export class LinkedGroups {
  readonly near: Group
  readonly far: Group
  readonly inFlight: Array<{
    readonly from: Group
    readonly replica: ReplicaId
    readonly bytes: Uint8Array
  }> = []
  /** Decides which packets the network loses. */
  isLost: (from: Group) => boolean = () => false

  constructor(options: LinkedGroupsOptions = {}) {
    this.near = groupOf(this, options.near ?? Agent, options)
    this.far = groupOf(this, Far, { ...options, partition: Partition(0) })
    this.advance(200)
    for (const [own, other] of [[this.near, this.far] as const, [this.far, this.near] as const])
      if (own.primary !== undefined && own.replica(own.leader).status.messaging !== undefined)
        own.change({ _tag: "Link", links: [{ group: other.name, partitions: 1, quorum: 1, classes: [] }] })
  }

  /** Delivers everything that is on its way, without advancing time. */
  run(): void {
    do {
      for (const { from, replica, bytes } of this.inFlight.splice(0))
        for (const node of this.isLost(from)
          ? []
          : (from === this.near ? this.far : this.near).nodes.values())
          node.step({ _tag: "Channel", from: from.membership, replica, bytes })
      this.near.run()
      this.far.run()
    } while (this.inFlight.length > 0)
  }

  advance(ms: number): void {
    for (let left = ms; left > 0; left -= SYNCHRONOUS.tickMs) {
      for (const group of [this.near, this.far]) group.advance(SYNCHRONOUS.tickMs)
      this.run()
    }
  }
}

/** The class is local because `Cluster`'s constructor already needs the group's name. */
function groupOf(world: LinkedGroups, actorClass: ActorClass, options: LinkedGroupsOptions) {
  const name = GroupName(defineActor(actorClass).group ?? "")
  const quarantine = new Quarantine()
  class LinkedCluster extends Cluster {
    readonly name = name
    /** The `context.id` of every handler that has started. */
    readonly handled: Array<string> = []
    /** The channel packets that the group has published. */
    readonly published: Array<ReturnType<typeof decodeChannelPacket>> = []
    readonly wakes: Array<number> = []
    /** Executions on these keys end only with `finish()`. */
    readonly slow = new Set<string>()

    override options(node: Node) {
      return { ...super.options(node), localQuarantine: quarantine }
    }

    get quarantine(): Quarantine {
      return quarantine
    }

    override get membership() {
      return { ...super.membership, group: name, partition: options.partition ?? Partition(0) }
    }

    override carryOut(node: Node, output: ReplicaOutput): void {
      if (output._tag === "LookUpRosters")
        node.inbox.push({ _tag: "PeerRosters", group: output.group, rosters: [this.membership.roster] })
      else if (output._tag === "Wake") this.wakes.push(output.afterMs)
      else if (output._tag === "Execute") this.execute(node, output)
      else if (output._tag !== "Publish") super.carryOut(node, output)
      else {
        this.published.push(decodeChannelPacket(output.bytes))
        world.inFlight.push({ from: this, replica: node.name, bytes: output.bytes })
      }
    }

    execute(node: Node, { execution }: ReplicaOutput & { readonly _tag: "Execute" }): void {
      const { protocol, build } = node
      const clock = (): number => this.nowMs + node.clockAheadMs
      const host = { clock, random: () => 0.5, uuid: () => "uuid", onUncaught: () => undefined }
      this.handled.push(...execution.commands.flatMap(({ message }) => message?.id ?? []))
      const admit = (type: string, key: string, member: string) =>
        quarantine.refusalOf({ type, key, member }, clock())
      new Executor({ definitions: build.definitions, gate: { admit }, ...host }).run(
        execution,
        (executed) => {
          const end = (): void => {
            if (node.protocol === protocol) node.inbox.push({ _tag: "Executed", executed })
          }
          if (execution.actors.some(({ key }) => this.slow.has(key))) this.lingering.push(end)
          else end()
        },
      )
    }

    /** Ends the slow executions. */
    finish(): void {
      this.slow.clear()
      for (const end of this.lingering.splice(0)) end()
      world.run()
    }

    get leader(): ReplicaId {
      if (this.primary === undefined) throw new Error("the group has no primary")
      return this.primary
    }

    get backups(): ReadonlyArray<ReplicaId> {
      return this.names.filter((replica) => replica !== this.primary)
    }

    outboxOf(replica = this.leader) {
      const view = this.replica(replica).status.messaging?.()
      if (view === undefined) throw new Error(`${replica} has no outbox`)
      return view.outbox
    }

    /** Runs a script at an agent, and delivers everything that follows. */
    do(key: string, ...script: ReadonlyArray<Step>): Call {
      const call = this.call("run", key, script)
      world.run()
      return call
    }

    notes(key: string): ReadonlyArray<Note> {
      const call = this.call("read", key)
      for (let i = 0; i < 40 && call.settled === 0; i++) world.advance(50) // the primary may have changed
      return (value(call) as { notes: ReadonlyArray<Note> }).notes // the result of `read`
    }

    texts(key: string): ReadonlyArray<string> {
      return this.notes(key).map(({ text }) => text)
    }

    change(change: OutboxChange, revision = this.outboxOf().settings.revision + 1): void {
      this.put(encodeMessagingEntry({ _tag: "Change", revision, id: "test", change }), OPERATOR_SOURCE)
      world.run()
    }

    limit(limits: Partial<MessagingLimits>): void {
      this.change({ _tag: "Limits", limits: { ...DEFAULT_MESSAGING_LIMITS, ...limits } })
    }

    /** The distinct states of the replicas, including the outboxes in their memory. */
    get digests(): ReadonlySet<string> {
      return new Set(
        this.names.map((one) => this.replica(one).status.stateDigest() + this.outboxOf(one).digest()),
      )
    }
  }
  const definitions = options.isAsync === true ? asynchronous(actorClass) : defineActors([actorClass])
  const group = new LinkedCluster(options.mode ?? SYNCHRONOUS, {
    definitions,
    checkpointEveryBatches: 7,
    limits: options.limits ?? {},
  })
  group.nowMs = 10_000_000
  return group
}

function asynchronous(actorClass: ActorClass): ReadonlyMap<string, ActorDefinition> {
  const definition = defineActor(actorClass)
  const members = [...definition.members].map(
    ([name, member]) => [name, { ...member, isAsynchronous: member.kind === "command" }] as const,
  )
  return new Map([[definition.type, { ...definition, members: new Map(members) }]])
}
