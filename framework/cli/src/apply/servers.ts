import { GroupName, Partition } from "@lockstep/core"
import {
  type Connection,
  describeGroup,
  listGroups,
  LogUnavailable,
  openConnection,
  readStreamState,
  streamName,
} from "@lockstep/nats"
import { pollServers } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import {
  type ClusterMember,
  describeMember,
  NO_LEADER,
  readMemberDifference,
} from "../deployment/cluster-members.ts"
import { type Deployment, waitUntilClear } from "../deployment/deployment.ts"
import { operatorConnectionOptionsOf } from "../keys/operator.ts"
import { SERVER_API, systemKeyOf } from "../keys/system-user.ts"
import type { Manifest } from "../manifest/manifest.ts"
import type { ApplyStep } from "./step.ts"

export type Cluster = Pick<Deployment, "connection" | "manifest" | "timeoutMs">

const REQUEST_TIMEOUT_MS = 3000

/**
 * Plans one step for each member of the NATS cluster that the manifest no longer lists. Throws a `Failure` unless
 * all other servers are online, because a removal during a partition can lose entries. If the leaving servers still
 * run, the steps of `planMoves` come first, because JetStream would hand over their copies without regard to zones.
 */
export async function planServerRemovals(
  cluster: Cluster,
  planMoves: () => Promise<ReadonlyArray<ApplyStep>>,
): Promise<ReadonlyArray<ApplyStep>> {
  const { connection, manifest } = cluster
  const { unlisted = [], absent = [] } = (await readMemberDifference(connection, manifest)) ?? {}
  const [first] = unlisted
  if (first === undefined) return []
  const refuse = (reason: string, next: string): never => {
    const problem = `${describeMember(first)} is not in the manifest, and cannot be removed ${reason}`
    throw new Failure(
      "refused",
      `${manifest.placeOf("log", "servers")}: ${problem}. Nothing was changed.`,
      next,
    )
  }
  if (manifest.log.servers.length === 1)
    refuse("because a cluster needs two servers", "list it again, or restore a backup on a new single server")
  if (absent.length > 0)
    refuse(
      `without ${absent.join(", ")}`,
      "start every server of the manifest, then run the same command again",
    )
  await using _ = await connectAsSystemUser(manifest).catch((cause: unknown) => {
    if (!(cause instanceof LogUnavailable && cause.isRefused)) throw cause
    return refuse(
      "because the servers do not allow it to this operator's key",
      "run lockstep render where operator.key is, reload the servers, then run the same command again",
    )
  })
  const removals = unlisted.map((member) => ({
    text: `remove ${describeMember(member)}`,
    run: () => removeServer(cluster, member),
  }))
  const hasChoice = manifest.log.servers.length + unlisted.length - 1 > manifest.log.copies
  return [...(hasChoice && unlisted.every(({ isOnline }) => isOnline) ? await planMoves() : []), ...removals]
}

/** Waits until the cluster's members are the manifest's servers. A new server joins by itself. */
export function waitForServers({ connection, manifest, timeoutMs }: Cluster): Promise<string | undefined> {
  return waitUntilClear(async () => {
    const difference = await readMemberDifference(connection, manifest)
    if (difference === undefined) return [NO_LEADER]
    return [
      ...difference.missing.map((name) => `server ${name} has not joined the cluster`),
      ...difference.unlisted.map((member) => `${describeMember(member)} is still a member`),
    ]
  }, timeoutMs)
}

/** A running server first hands over its copies. Those of a stopped one are rebuilt after its removal. */
async function removeServer(
  { connection, manifest, timeoutMs }: Cluster,
  { peer }: ClusterMember,
): Promise<void> {
  await using system = await connectAsSystemUser(manifest)
  const streams = new Map<string | undefined, number>()
  using _ = pollServers(connection, "settings", ({ server, data }) => streams.set(server.name, data.streams))
  let isEvacuating = false
  const obstacles = await waitUntilClear(async () => {
    const difference = await readMemberDifference(connection, manifest)
    if (difference === undefined) return [NO_LEADER]
    if (difference.absent.length > 0) return difference.absent.map((name) => `server ${name} is offline`)
    const member = difference.unlisted.find((one) => one.peer === peer)
    if (member === undefined) return []
    const leaderless = await findLeaderlessLog(connection)
    if (leaderless !== undefined) return [`${leaderless} has no leader, so start the servers that hold it`]
    if (member.isOnline && streams.get(member.name) !== 0) {
      const problem = isEvacuating ? undefined : await request(system, SERVER_API.evacuate, { peer_id: peer })
      isEvacuating = problem === undefined
      return [
        problem ?? `${describeMember(member)} still holds copies, for which the other servers need room`,
      ]
    }
    return [
      (await request(system, SERVER_API.remove, { peer_id: peer })) ??
        `${describeMember(member)} is still a member`,
    ]
  }, timeoutMs)
  if (obstacles !== undefined) throw new Error(obstacles)
}

/** A log without a majority may have its newest entries only on the server that is to be removed. */
async function findLeaderlessLog(connection: Connection): Promise<string | undefined> {
  for (const name of await listGroups(connection)) {
    const { group, partitions } = await describeGroup(connection, GroupName(name))
    for (let index = 0; index < partitions; index++) {
      const stream = streamName(group, Partition(index))
      const state = await readStreamState(connection, stream).catch(() => undefined)
      if (state?.isLed !== true) return stream
    }
  }
  return undefined
}

/** Calls the JetStream API. Returns the problem, if there is one. */
export function request({ nats }: Connection, subject: string, body: object): Promise<string | undefined> {
  return nats.request(subject, JSON.stringify(body), { timeout: REQUEST_TIMEOUT_MS }).then(
    (reply) => reply.json<{ readonly error?: { readonly description: string } }>().error?.description,
    () => "the responsible server has not answered",
  )
}

export function connectAsSystemUser(manifest: Manifest): Promise<Connection> {
  const { keyFile: _, ...options } = operatorConnectionOptionsOf(manifest)
  return openConnection(
    { ...options, key: systemKeyOf(manifest) ?? "", name: "lockstep-system" },
    undefined,
    "messages",
  )
}
