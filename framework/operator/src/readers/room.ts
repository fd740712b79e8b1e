import {
  type AccountLimits,
  type Connection,
  isPermitted,
  readAccountLimits,
  readStreams,
  seedLimitOf,
  type StreamVerb,
} from "@lockstep/nats"
import { until } from "@lockstep/runtime"
import { pollServers, type ServerReply } from "./status/survey-servers.ts"
import { formatBytes } from "../text/figures.ts"

/** A change that a command is going to make on the NATS servers. */
export type StreamChange = { readonly stream: string } & (
  | { readonly _tag: "Delete" }
  /** Creates a log, or changes its settings. */
  | { readonly _tag: "Reserve"; readonly copies: number; readonly maxBytes: number }
  /** Replaces the contents of a restore's stream. */
  | { readonly _tag: "Seed"; readonly copies: number; readonly bytes: number }
  | { readonly _tag: "Move"; readonly from: string; readonly to: string }
)

/** The reason that the servers would refuse a change. */
export interface RoomObstacle {
  readonly problem: string
  readonly remedy: string
}

/** JetStream compares reservations and stored bytes with a limit separately. */
interface Usage {
  readonly reserved: number
  readonly stored: number
}

/** The usage is that of one copy. */
interface Stream extends Usage {
  readonly copies: number
  readonly holders: ReadonlyArray<string>
}

interface Server extends Usage {
  readonly name: string
  readonly bytesMax: number
}

const SERVERS_TIMEOUT_MS = 2000
/** The servers may be reloading their configuration. */
const PERMISSION_WAIT = { timeoutMs: 10_000, intervalMs: 1000 }
const PERMISSION_REMEDY =
  "run lockstep render and reload the servers, or give their administrator the output of lockstep permissions"

/**
 * Tells whether the servers would accept these changes, in this order. Changes nothing. A limit that the user may not
 * read counts as met. Rejects with LogUnavailable.
 */
export async function findRoomObstacle(
  connection: Connection,
  changes: ReadonlyArray<StreamChange>,
): Promise<RoomObstacle | undefined> {
  if (changes.length === 0) return undefined
  const { servers, limits = [] } = await readLimits(connection)
  const names = new Set(changes.map(({ stream }) => stream))
  const isLimited = limits.some((one) => Math.min(one.bytesMax, one.streamsMax) < Infinity)
  const infos = await readStreams(connection, (name) => isLimited || names.has(name))
  const before = new Map(infos.map((info) => [info.config.name, streamOf(info, servers)]))
  const plan = new StoragePlan(before, servers, limits)
  for (const change of changes) plan.add(change)
  const [obstacle] = [...plan.serverObstacles(), ...plan.accountObstacles()]
  return obstacle ?? (await findDenial(connection, plan.requests))
}

/** Returns no servers, or undefined limits of the account, if the user may not read them. */
export async function readLimits(connection: Connection): Promise<{
  readonly servers: ReadonlyArray<Server>
  readonly limits: ReadonlyArray<AccountLimits> | undefined
}> {
  const replies = new Map<string, ServerReply["data"]>()
  using _ = pollServers(connection, "storage", ({ server, data }) => {
    if (!data.disabled) replies.set(server.name, data)
  })
  const limits = await readAccountLimits(connection)
  const isComplete = (): boolean =>
    [...replies.values()].some(({ meta_cluster: meta }) => replies.size >= (meta?.cluster_size ?? 1))
  await until(isComplete, { timeoutMs: SERVERS_TIMEOUT_MS })
  const servers = Array.from(replies, ([name, { config, reserved_storage: reserved, storage: stored }]) => ({
    name,
    bytesMax: config.max_storage,
    reserved,
    stored,
  }))
  return { servers: servers.toSorted((a, b) => a.name.localeCompare(b.name)), limits }
}

function streamOf(
  { config, state, cluster }: Awaited<ReturnType<typeof readStreams>>[number],
  servers: ReadonlyArray<Server>,
): Stream {
  const isOnDisk = config.storage === "file"
  const others = cluster?.name === undefined ? servers : (cluster.replicas ?? [])
  return {
    copies: config.num_replicas,
    holders: [...new Set([cluster?.leader ?? [], ...others.map(({ name }) => name)].flat())],
    reserved: isOnDisk ? Math.max(0, config.max_bytes) : 0,
    stored: isOnDisk ? state.bytes : 0,
  }
}

/** The account's streams, as the changes so far would leave them. Only growth can be an obstacle. */
class StoragePlan {
  readonly requests: Array<readonly [StreamVerb, string]> = []
  readonly #after: Map<string, Stream>
  readonly #servers: Map<string, Server>
  readonly #limits: ReadonlyArray<AccountLimits>
  /** The streams that are created or get larger, and the storage that this needs on each server. */
  readonly #grown: Array<Stream> = []
  readonly #needs = new Map<string, number>()

  constructor(
    streams: ReadonlyMap<string, Stream>,
    servers: ReadonlyArray<Server>,
    limits: ReadonlyArray<AccountLimits>,
  ) {
    this.#after = new Map(streams)
    this.#servers = new Map(servers.map((server) => [server.name, server]))
    this.#limits = limits
  }

  add(change: StreamChange): void {
    const old = this.#after.get(change.stream)
    const next = this.#outcomeOf(change, old)
    for (const verb of verbsOf(change, old)) this.requests.push([verb, change.stream])
    if (old !== undefined) this.#charge(old, -1)
    if (next === undefined) return void this.#after.delete(change.stream)
    this.#after.set(change.stream, next)
    this.#charge(next, 1)
    const isLarger = old === undefined || next.reserved > old.reserved || next.stored > old.stored
    if (isLarger || next.copies > old.copies) this.#grown.push(next)
    for (const name of next.holders.filter((one) => isLarger || !old.holders.includes(one))) {
      const { reserved = 0, stored = 0 } = this.#servers.get(name) ?? {}
      // A cluster places a copy only where its whole limit fits beside the stored bytes.
      const placed = old === undefined && this.#servers.size > 1 ? next.reserved : 0
      this.#needs.set(name, Math.max(this.#needs.get(name) ?? 0, reserved, stored + placed))
    }
  }

  *serverObstacles(): Generator<RoomObstacle> {
    for (const { name, bytesMax } of this.#servers.values()) {
      const needed = this.#needs.get(name) ?? 0
      if (needed > bytesMax)
        yield {
          problem: `server ${name} would need ${formatBytes(needed)} for its streams, but its limit is ${formatBytes(bytesMax)}`,
          remedy:
            "ask for fewer or smaller logs (partitions, log.maxBytes), or give that server more storage and restart it",
        }
    }
  }

  *accountObstacles(): Generator<RoomObstacle> {
    const remedy =
      "ask for fewer or smaller logs (partitions, log.maxBytes, log.copies), or have the servers' administrator raise that limit"
    const exceeding = (needed: string, limit: string | number): RoomObstacle => ({
      problem: `the NATS account would need ${needed}, but its limit is ${limit}`,
      remedy,
    })
    for (const { copies, reserved } of this.#limits.length > 0 ? this.#grown : []) {
      const {
        tier,
        bytesMax = 0,
        streamBytesMax = Infinity,
        streamsMax = Infinity,
      } = this.#limitsOf(copies) ?? {}
      const streams = [...this.#after.values()].filter((one) => (tier ?? one.copies) === one.copies)
      const totalOf = (key: keyof Usage): number =>
        streams.reduce((sum, one) => sum + one[key] * (tier === undefined ? one.copies : 1), 0)
      const needed = Math.max(totalOf("reserved"), totalOf("stored"))
      if (needed > bytesMax) yield exceeding(`${formatBytes(needed)} for its streams`, formatBytes(bytesMax))
      if (reserved > streamBytesMax)
        yield exceeding(`${formatBytes(reserved)} for one stream`, formatBytes(streamBytesMax))
      if (streams.length > streamsMax) yield exceeding(`${streams.length} streams`, streamsMax)
    }
  }

  #outcomeOf(change: StreamChange, old: Stream | undefined): Stream | undefined {
    if (change._tag === "Delete") return undefined
    if (change._tag === "Move")
      return old && { ...old, holders: old.holders.map((name) => (name === change.from ? change.to : name)) }
    const { copies } = change
    const emptiestFirst = [...this.#servers.values()].toSorted((a, b) => freeBytesOf(b) - freeBytesOf(a))
    const holders = [...new Set([...(old?.holders ?? []), ...emptiestFirst.map(({ name }) => name)])].slice(
      0,
      copies,
    )
    if (change._tag === "Reserve")
      return { copies, holders, reserved: Math.max(0, change.maxBytes), stored: old?.stored ?? 0 }
    const reserved = this.#limitsOf(copies)?.requiresMaxBytes === true ? seedLimitOf(change.bytes) : 0
    return { copies, holders, reserved, stored: change.bytes }
  }

  #charge({ holders, reserved, stored }: Stream, sign: 1 | -1): void {
    for (const server of holders.flatMap((name) => this.#servers.get(name) ?? []))
      this.#servers.set(server.name, {
        ...server,
        reserved: server.reserved + sign * reserved,
        stored: server.stored + sign * stored,
      })
  }

  #limitsOf(copies: number): AccountLimits | undefined {
    return this.#limits.find(({ tier = copies }) => tier === copies)
  }
}

function freeBytesOf({ bytesMax, reserved, stored }: Server): number {
  return bytesMax - Math.max(reserved, stored)
}

function verbsOf({ _tag }: StreamChange, old: Stream | undefined): ReadonlyArray<StreamVerb> {
  switch (_tag) {
    case "Delete":
      return ["DELETE"]
    case "Reserve":
      return [old === undefined ? "CREATE" : "UPDATE"]
    case "Seed":
      return ["CREATE", "PURGE"]
    case "Move":
      return [] // the system user makes it
  }
}

async function findDenial(
  connection: Connection,
  requests: StoragePlan["requests"],
): Promise<RoomObstacle | undefined> {
  for (const [verb, stream] of requests)
    if (!(await until(() => isPermitted(connection, verb, stream), PERMISSION_WAIT)))
      return {
        problem: `the operator has no permission to ${verb.toLowerCase()} stream ${stream}`,
        remedy: PERMISSION_REMEDY,
      }
  return undefined
}
