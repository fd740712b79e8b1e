import { type ActorClass, Command, defineActor, Query, Replicated } from "@lockstep/actor"
import { Epoch, ReplicaId, type Roster } from "@lockstep/core"
import {
  crdt,
  lastWriteWins,
  leaderless,
  type LeaderlessOptions,
  ORMap,
  PNCounter,
  type ReplicaOptions,
} from "@lockstep/replication"
import { decode } from "@lockstep/core/codec"
import { LeaderlessPeerMessage } from "../../../src/modes/leaderless/message.ts"
import { PlacementRing } from "../../../src/modes/leaderless/placement-ring.ts"
import { type QuorumRules, quorumRulesOf } from "../../../src/modes/leaderless/rules.ts"
import { actorRowId } from "../../../src/storage/row.ts"
import { type Call, value } from "../../harness/call.ts"
import { Cluster, type ClusterOptions } from "../../harness/cluster.ts"
import type { Node } from "../../harness/node.ts"

@Replicated({
  name: "Register",
  version: 1,
  mode: leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() }),
})
export class Register {
  text = ""

  @Command()
  write(text: string): void {
    this.text = text
  }

  @Query()
  get(): string {
    return this.text
  }
}

@Replicated({ name: "Tallies", version: 1, mode: leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() }) })
export class Tallies {
  readonly all = new ORMap<string, PNCounter>(() => new PNCounter())

  @Command()
  add(name: string): number {
    this.all.at(name).add(1)
    return this.get()
  }

  /** The cluster suspends this command until the test resumes it. */
  @Command()
  linger(): number {
    return this.add("slowly")
  }

  @Command()
  remove(name: string): void {
    this.all.remove(name)
  }

  @Query()
  get(): number {
    return [...this.all].reduce((sum, [, counter]) => sum + counter.value, 0)
  }
}

type Options = Partial<LeaderlessOptions> & ClusterOptions & { readonly replicas?: number }

/** A leaderless cluster whose replicas and client have already discovered each other. */
export class Quorums extends Cluster {
  roster: Roster = this.membership.roster
  /** Extra options for the replica that is being started. */
  starting: Pick<ReplicaOptions, "disk" | "acceptsDataLoss" | "diskLoss"> | undefined
  readonly #rules: QuorumRules
  readonly #type: string

  constructor(actorClass: ActorClass, { replicas = 3, ...options }: Options = {}) {
    const conflicts = actorClass === Register ? lastWriteWins() : crdt()
    const rules = quorumRulesOf({ n: 3, r: 2, w: 2, conflicts, ...options })
    super({ ...leaderless(rules), replicas }, { actors: [actorClass], ...options })
    this.#rules = rules
    this.#type = defineActor(actorClass).type
    this.client.reads = "eventual"
    this.advance(300)
    this.asks("get", "nothing")
  }

  override options(node: Node) {
    return { ...super.options(node), ...this.starting }
  }

  /** Restarts a replica with an empty disk that is marked as lost. */
  replaceDisk(name: ReplicaId, options: Pick<ReplicaOptions, "acceptsDataLoss" | "diskLoss"> = {}): void {
    this.node(name).lose()
    this.starting = { disk: "lost", ...options }
    this.restart(name)
    this.starting = undefined
  }

  /** Returns all peer messages with this tag so far, including dropped ones. */
  sent(tag: LeaderlessPeerMessage["_tag"]): ReadonlyArray<Uint8Array> {
    return this.seen.peerMessages
      .map(({ bytes }) => bytes)
      .filter((bytes) => decode(LeaderlessPeerMessage, bytes)._tag === tag)
  }

  /** Returns the key's preference list. */
  of(key: string) {
    const { preferred } = new PlacementRing(this.roster.voters, this.#rules).routeOf(
      actorRowId(this.#type, key),
    )
    return preferred as [ReplicaId, ReplicaId, ReplicaId, ReplicaId, ReplicaId]
  }

  /** Makes a call, advances time until it ends, and returns its result. */
  asks(member: string, key: string, ...args: ReadonlyArray<unknown>): unknown {
    return value(this.ended(this.call(member, key, ...args)))
  }

  ended(call: Call): Call {
    while (call.settled === 0) this.advance(50)
    return call
  }

  /** Drops only peer messages with these tags and recipients from now on. */
  lose(tags: ReadonlyArray<LeaderlessPeerMessage["_tag"]>, to: ReadonlyArray<ReplicaId> = this.names): void {
    this.network.isLost = (whom, bytes) =>
      to.includes(whom) && tags.includes(decode(LeaderlessPeerMessage, bytes)._tag)
  }

  /** Changes the roster and notifies only the first voter. */
  change(voters: ReadonlyArray<string>): void {
    const { epoch, voters: previous } = this.roster
    this.roster = { epoch: Epoch(epoch + 1), voters: voters.map(ReplicaId), standbys: [], previous }
    this.tell(ReplicaId(voters[0] ?? ""), { _tag: "Roster", roster: this.roster })
  }

  quorums(name: ReplicaId) {
    return this.replica(name).status.quorums?.()
  }

  /** Counts the distinct state digests of these replicas. */
  states(names = this.names): number {
    return new Set(names.map((name) => this.replica(name).status.stateDigest())).size
  }

  get copies(): number {
    return this.names.reduce((sum, name) => sum + this.replica(name).status.actors, 0)
  }

  heal(): void {
    this.network.cut.clear()
    this.network.partition([])
    this.lose([])
    for (const name of this.names) if (this.node(name).protocol === undefined) this.restart(name)
    this.advance(12_000)
  }
}

export const KEYS = Array.from({ length: 100 }, (_, i) => `key${i}`)
