import { type ActorClass, type ActorDefinition, defineActors, type CommandObserver } from "@lockstep/actor"
import {
  CLIENT_CAPABILITY_MARKS,
  ClientId,
  initialRoster,
  GroupName,
  Partition,
  ReplicaId,
} from "@lockstep/core"
import {
  transferRepliesTo,
  DEFAULT_CLIENT_LIMITS,
  type ClientLimits,
  type ClockReading,
  type ReplicaInput,
  type AnyReplicaOptions,
  type ReplicaOutput,
  type ReplicaProtocol,
  type ReplicationMode,
} from "@lockstep/replication"
import { Counter } from "../counter.ts"
import type { Call } from "./call.ts"
import { Client } from "./client.ts"
import { execute } from "./executor.ts"
import { Log, writerOf } from "./log.ts"
import { type Ask, CLIENT, LOG, Network } from "./network.ts"
import { Node, type Surroundings } from "./node.ts"
import { Seen } from "./seen.ts"

const FIRST_CLIENT = ClientId(`client--${CLIENT_CAPABILITY_MARKS}`)

type Setting =
  | "checkpointEveryBatches"
  | "checkpointEveryBytes"
  | "shipments"
  | "sessionLimits"
  | "unwrittenBytesMax"

export interface ClusterOptions extends Partial<Pick<AnyReplicaOptions, Setting>> {
  /** Default: `Counter`. */
  readonly actors?: ReadonlyArray<ActorClass>
  /** Overrides the definitions derived from `actors`. */
  readonly definitions?: ReadonlyMap<string, ActorDefinition>
  readonly limits?: Partial<ClientLimits>
  readonly stretchMs?: number
}

/** Overrides for a replica's build. Omitted fields keep their previous value, initially the cluster's. */
export interface OtherBuild {
  readonly mode?: ReplicationMode
  readonly actors?: ReadonlyArray<ActorClass>
}

/**
 * One in-memory partition in any mode: replicas with disks, a log and a client, all running the production
 * protocols. Nothing is delivered automatically: a test delivers one message at a time, or everything with
 * `run` and `advance`.
 */
export class Cluster implements Surroundings {
  nowMs = 0
  /** The initial voters. */
  readonly names: ReadonlyArray<ReplicaId>
  /** Ordered by most recent start: the longest-running node acts first. */
  readonly nodes = new Map<ReplicaId, Node>()
  readonly log = new Log()
  readonly network = new Network()
  readonly seen = new Seen()
  client: Client
  /** Callbacks that each finish one long-running command. */
  readonly lingering: Array<() => void> = []
  readonly #mode: ReplicationMode
  readonly #definitions: ReadonlyMap<string, ActorDefinition>
  readonly #options: Partial<Pick<AnyReplicaOptions, Setting>>
  readonly #limits: Partial<ClientLimits> | undefined
  readonly #stretchMs: number
  /** The current client id, followed by the earlier ones. */
  readonly #callers = [FIRST_CLIENT]
  #lives = 0

  constructor(mode: ReplicationMode, options: ClusterOptions = {}) {
    const { actors = [Counter], definitions = defineActors(actors), limits, stretchMs = 0, ...own } = options
    this.#mode = mode
    this.#definitions = definitions
    this.#options = own
    this.#limits = limits
    this.#stretchMs = stretchMs
    this.names = Array.from({ length: mode.replicas }, (_, i) => ReplicaId(`r${i}`))
    this.client = this.#newClient()
    for (const name of this.names) this.restart(name)
  }

  #newClient(session?: Uint8Array): Client {
    const client = this.#callers[0] ?? FIRST_CLIENT
    const limits = { ...DEFAULT_CLIENT_LIMITS, ...this.#limits }
    const options = {
      ...this.membership,
      client,
      limits,
      stretchMs: this.#stretchMs,
      ...(session && { session }),
    }
    return new Client(this.#mode.client<Call>(options), this.#definitions, this)
  }

  /** Replaces the client with a new one. Given `session`, the new client continues that caller's session. */
  renewClient(session?: Uint8Array, id = `${FIRST_CLIENT}${this.#callers.length}`): void {
    this.#callers.unshift(ClientId(id))
    const { reads } = this.client
    this.client = this.#newClient(session)
    this.client.reads = reads
  }

  /** Runs `action` with a new client in place of the present one, which hears nothing meanwhile. */
  withOtherClient(id: string, action: () => void): void {
    const { client } = this
    this.renewClient(undefined, id)
    action()
    this.#callers.push(...this.#callers.splice(0, 1))
    this.client = client
  }

  /** The initial membership of replicas and clients. */
  get membership() {
    const roster = initialRoster(this.names)
    return { group: GroupName("group"), partition: Partition(0), roster, logId: "log" }
  }

  options({ name, build, disk }: Node): ReturnType<Surroundings["options"]> {
    const keepsRows = this.#options.checkpointEveryBatches !== undefined && build.mode.storage === "copies"
    return {
      ...this.membership,
      ...this.#options,
      incarnation: `life${this.#lives++}`,
      observer: naming(name),
      ...(keepsRows && { shelf: disk.checkpoints }),
    }
  }

  node(name: ReplicaId): Node {
    const node = this.nodes.get(name)
    if (node === undefined) throw new Error(`no replica ${name}`)
    return node
  }

  replica(name: ReplicaId): ReplicaProtocol {
    const { protocol } = this.node(name)
    if (protocol === undefined) throw new Error(`${name} does not run`)
    return protocol
  }

  /** Starts or restarts a replica without delivering any messages. */
  restart(name: ReplicaId, other: OtherBuild = {}): void {
    const first = { mode: this.#mode, definitions: this.#definitions }
    const node = this.nodes.get(name) ?? new Node(name, first, this)
    this.nodes.delete(name)
    this.nodes.set(name, node)
    const { mode = node.build.mode, actors } = other
    node.build = { mode, definitions: actors === undefined ? node.build.definitions : defineActors(actors) }
    node.restart()
  }

  /** Like `restart`, followed by `run`. */
  start(name: ReplicaId, other: OtherBuild = {}): void {
    this.restart(name, other)
    this.run()
  }

  stop(name: ReplicaId): void {
    this.node(name).stop()
  }

  /** The primary according to the replica with the highest term. Only for modes with a primary. */
  get primary(): ReplicaId | undefined {
    const all = [...this.nodes.values()].map(({ protocol }) => protocol?.status.term)
    return all.toSorted((a, b) => (b?.term ?? 0) - (a?.term ?? 0))[0]?.primary
  }

  /** Returns a replica's term status. Defaults to the primary. */
  term(name = this.primary) {
    return name === undefined ? undefined : this.nodes.get(name)?.protocol?.status.term
  }

  /** True if no replica is down, disconnected or out of sync. */
  get isWhole(): boolean {
    const isUp = [...this.nodes.values()].every(({ protocol }) => protocol !== undefined)
    const isConnected = this.network.isWhole && !this.log.isAway
    return isUp && isConnected && this.term()?.inSync.length === this.nodes.size
  }

  /** Issues a call, then calls `run`. */
  call(member: string, key: string, ...args: ReadonlyArray<unknown>): Call {
    const call = this.client.issue(member, key, ...args)
    this.run()
    return call
  }

  /** Retries an undecided call, then calls `run`. */
  retry(call: Call): Call {
    const again = this.client.retry(call)
    this.run()
    return again
  }

  /** Appends arbitrary bytes to the log and returns their position. */
  put(payload: Uint8Array, source = writerOf(payload)): number {
    return this.log.put(payload, source, this.nowMs)
  }

  /** Appends one pending client entry to the log, with or without an acknowledgement. */
  append(acknowledge: "acknowledged" | "silent" = "acknowledged", at = 0): void {
    const [entry] = this.network.toLog.splice(at, 1)
    if (entry === undefined) return
    const seq = this.put(entry.bytes)
    if (acknowledge === "acknowledged") this.client.step({ _tag: "Appended", token: entry.token, seq })
  }

  /** Delivers new log entries to a replica. */
  read(name: ReplicaId, entriesMax?: number): void {
    this.node(name).read(entriesMax)
  }

  /** Delivers one replica reply to the client. */
  vote(at = 0): void {
    const [message] = this.network.toClient.splice(at, 1)
    const server = this.network.servers.get(CLIENT)
    if (message !== undefined) this.client.step({ _tag: "Reply", ...message, server, nowMs: this.nowMs })
  }

  /** Delivers one client request to its replica, or reports no responders if the replica is down. */
  ask(at = 0): void {
    const [ask] = this.network.toReplica.splice(at, 1)
    if (ask === undefined || !this.network.connects(CLIENT, ask.to)) return
    const { to, bytes, token } = ask
    const server = this.network.servers.get(to)
    if (this.nodes.get(to)?.protocol !== undefined) this.step(to, { _tag: "Message", bytes, server })
    else if (token !== undefined) this.client.step({ _tag: "NoResponders", token, nowMs: this.nowMs })
  }

  /** Feeds one input to a replica and returns its outputs. */
  step(name: ReplicaId, input: ReplicaInput, now?: ClockReading): ReadonlyArray<ReplicaOutput> {
    return this.node(name).step(input, now)
  }

  /** Like `step`, followed by `run`. */
  tell(name: ReplicaId, input: ReplicaInput): void {
    this.step(name, input)
    this.run()
  }

  /** Advances time and ticks only the client. */
  tick(ms: number): void {
    this.nowMs += ms
    this.client.step({ _tag: "Tick", nowMs: this.nowMs })
  }

  /** Advances time tick by tick for the client and the `alive` replicas, and calls `run` after each tick. */
  advance(ms: number, alive = this.names): void {
    const { tickMs } = this.#mode
    for (let left = ms; left > 0; left -= tickMs) {
      this.nowMs += tickMs
      for (const name of this.nodes.keys()) if (alive.includes(name)) this.step(name, { _tag: "Tick" })
      this.tick(0)
      this.run(alive)
    }
  }

  /**
   * Delivers messages in order until none remain. Replicas not in `alive` receive no messages or log entries.
   */
  run(alive = this.names): void {
    const nodes = alive.map((name) => this.node(name))
    const { toLog, toReplica, toClient } = this.network
    this.client.flush()
    do {
      while (toLog.length > 0) this.append()
      for (const node of nodes) if (this.network.connects(node.name, LOG)) node.read()
      for (const node of nodes) {
        node.sync()
        node.hear()
      }
      while (toReplica[0] !== undefined) {
        if (alive.includes(toReplica[0].to)) this.ask()
        else toReplica.shift()
      }
      while (toClient.length > 0) this.vote()
    } while (toLog.length + toReplica.length > 0 || nodes.some((node) => this.#isBusy(node)))
  }

  #isBusy(node: Node): boolean {
    return node.isBusy || (this.network.connects(node.name, LOG) && node.isBehind)
  }

  /** Appends the replicas' delayed entries to the log, then calls `run`. */
  arrive(): void {
    const late = this.log.late ?? []
    this.log.late = undefined
    for (const { source, bytes } of late) this.put(bytes, source)
    this.run()
  }

  /** Delivers delayed client requests, then calls `run`. */
  deliver(asks: ReadonlyArray<Ask | undefined> = this.network.slow): void {
    this.network.slow = this.network.slow.filter((ask) => !asks.includes(ask))
    this.network.toReplica.push(...asks.filter((ask) => ask !== undefined))
    this.run()
  }

  carryOut(node: Node, output: ReplicaOutput): void {
    const { name } = node
    const { network, log, seen } = this
    switch (output._tag) {
      case "Send": {
        const message = { from: name, bytes: output.bytes }
        seen.sent.push(message)
        const isGone = this.#callers.indexOf(output.to) > 0
        if (network.connects(name, CLIENT) && network.mute !== name && !isGone) network.toClient.push(message)
        return
      }
      case "SendToPeer":
        return this.#tellPeers(name, output)
      case "Append": {
        const written = { source: `replica.${name}`, bytes: output.bytes }
        if (!network.connects(name, LOG)) return
        if (log.late === undefined) this.put(written.bytes, written.source)
        else log.late.push(written)
        return
      }
      case "Execute":
        return this.#execute(node, output)
      case "Locate": {
        const finder = this.#mode.certificates({ ...this.membership, from: output.from, purpose: "fetch" })
        finder.read(log.entries.slice(output.from - 1))
        return void node.inbox.push({ _tag: "Located", seq: finder.durable?.seq ?? 0 })
      }
      case "Request": {
        seen.requests.push(output.request)
        const peer = this.node(output.to)
        if (peer.protocol === undefined || !network.connects(name, output.to)) return
        for (const answer of transferRepliesTo(peer.disk.checkpoints, output.request))
          node.inbox.push({ _tag: "Answer", from: output.to, answer })
        return
      }
      default:
        seen.replica(name, output)
    }
  }

  #tellPeers(from: ReplicaId, { bytes, to }: ReplicaOutput & { readonly _tag: "SendToPeer" }): void {
    for (const peer of to === undefined ? this.nodes.keys() : [to]) {
      if (peer === from || !this.network.connects(from, peer)) continue
      this.seen.peerMessages.push({ from, to: peer, bytes })
      const node = this.nodes.get(peer)
      if (node?.protocol !== undefined && !this.network.isLost(peer, bytes))
        node.inbox.push({ _tag: "Peer", from, bytes })
    }
  }

  #execute(node: Node, { execution }: ReplicaOutput & { readonly _tag: "Execute" }): void {
    const { protocol } = node
    const end = (): void => {
      if (node.protocol !== protocol) return
      execute(execution, node.build, (executed) => node.inbox.push({ _tag: "Executed", executed }))
    }
    if (execution.kind === "command") this.seen.executions.push(`${node.name}: ${execution.number}`)
    if (execution.commands[0]?.member === "linger") this.lingering.push(end)
    else end()
  }
}

/** Returns an observer that gives each command a span id unique to this replica. */
function naming(replica: ReplicaId): CommandObserver {
  let count = 0
  return {
    begin: () => ({ span: `${replica}-${++count}`, run: (command) => command(), end: () => undefined }),
    runUntraced: (command) => command(),
  }
}
