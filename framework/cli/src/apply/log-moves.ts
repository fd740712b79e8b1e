import { GroupName, Partition } from "@lockstep/core"
import { type Connection, readStreamInfo, streamName } from "@lockstep/nats"
import { findRoomObstacle, pollServers, type StreamChange } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import { until } from "@lockstep/runtime"
import { type Deployment, retryWhileUnavailable, waitUntilClear } from "../deployment/deployment.ts"
import { STEP_DOWN_API } from "../keys/permissions.ts"
import { MOVE_API } from "../keys/system-user.ts"
import { managesServers } from "../manifest/existing-cluster.ts"
import { isCrowded, type Manifest } from "../manifest/manifest.ts"
import { printStderr } from "../subcommand.ts"
import { type LogMove, type LogPlacement, planCopyMoves, planLeaderMoves } from "./log-planner.ts"
import { type Cluster, connectAsSystemUser, request } from "./servers.ts"
import type { ApplyStep } from "./step.ts"

// JetStream carries out each move: it adds the new copy, waits until that has caught up, and only then drops the old
// one. The zones are checked here, and not with `unique_tag`. A running server refuses to reload a configuration that
// adds this setting, and would then miss the new keys and routes in it too.

/** Number of logs that move at the same time. */
const MOVES_AT_ONCE_MAX = 4
const SERVERS_TIMEOUT_MS = 5000
/** Time for a change of leader, before it is requested again. */
const HANDOVER_MS = 3000

interface LogState extends LogPlacement {
  /** Whether the log has a leader, all its copies are up to date, and none is moving. */
  readonly isSettled: boolean
}

/**
 * Plans the moves of the existing logs' copies. If the servers cannot move logs, prints a warning, or throws a
 * `Failure` if a log has too many copies in one zone.
 */
export async function planLogMoves(groups: ReadonlyArray<Deployment>): Promise<ReadonlyArray<ApplyStep>> {
  const [cluster] = groups // all groups share the servers
  if (cluster === undefined || !managesServers(cluster.manifest)) return []
  const { servers, copies } = cluster.manifest.log
  if (servers.length === 1) return []
  // a log that has yet to grow is placed afterwards
  const logs = (await readLogs(groups)).filter(({ holders }) => holders.length === copies)
  const moves = planCopyMoves(servers, logs)
  const untagged = moves.length === 0 ? [] : await findUntaggedServers(cluster)
  if (untagged.length === 0)
    return batchesOf(moves).map((batch) => ({
      text: batch.map(({ stream, from, to }) => `move a copy of ${stream} from ${from} to ${to}`).join("\n"),
      streams: changesOf(batch),
      run: () => moveCopies(cluster, batch),
    }))
  const problem = `no log was moved, because these servers are stopped or have an older configuration: ${untagged.join(", ")}`
  const next = "run lockstep render, start or reload the servers, then run the same command again"
  const crowded = logs.find(({ holders }) => isCrowded(servers, holders))
  if (crowded !== undefined)
    throw new Failure(
      "unfinished",
      `${crowded.stream} has too many copies in one zone, and ${problem}.`,
      next,
    )
  printStderr(`Warning: ${problem}. To spread the logs, ${next}.`)
  return []
}

/** Plans the changes of leader, for a project that has placed groups or more servers than copies. */
export async function planLeaderChanges(
  groups: ReadonlyArray<Deployment>,
): Promise<ReadonlyArray<ApplyStep>> {
  const [cluster] = groups
  if (cluster === undefined || !managesServers(cluster.manifest)) return []
  if (!hasSpareServers(cluster.manifest) && groups.every(({ manifest }) => manifest.voters === undefined))
    return []
  const moves = planLeaderMoves(await readLogs(groups))
  if (moves.length === 0 || (await findUntaggedServers(cluster)).length > 0) return []
  return moves.map((move) => ({
    text: `move the leader of ${move.stream} from ${move.from} to ${move.to}`,
    run: () => moveLeader(cluster, move),
  }))
}

/** Waits for the moves that JetStream is still carrying out, such as those of an interrupted run. */
export async function waitForLogMoves({
  connection,
  manifest,
  timeoutMs,
}: Cluster): Promise<string | undefined> {
  if (!hasSpareServers(manifest)) return undefined
  return await waitUntilClear(async () => {
    const logs = await readLogs([{ connection, manifest, timeoutMs }])
    return logs.filter(({ isSettled }) => !isSettled).map(({ stream }) => describeUnsettled(stream))
  }, timeoutMs)
}

function hasSpareServers(manifest: Manifest): boolean {
  return managesServers(manifest) && manifest.log.servers.length > manifest.log.copies
}

async function readLogs(groups: ReadonlyArray<Cluster>): Promise<ReadonlyArray<LogState>> {
  const logs = groups.flatMap(({ connection, manifest: { group, partitions }, timeoutMs }) =>
    Array.from({ length: partitions }, (_, index) =>
      retryWhileUnavailable(timeoutMs, () =>
        readLog(connection, streamName(GroupName(group), Partition(index))),
      ),
    ),
  )
  return (await Promise.all(logs)).filter((log) => log !== undefined)
}

/** The fields of a stream's `cluster` that this module reads. The client library does not declare `desired`. */
interface StreamCluster {
  readonly leader?: string
  readonly replicas?: ReadonlyArray<{ readonly name: string; readonly current: boolean }>
  readonly desired?: { readonly replicas?: ReadonlyArray<{ readonly name: string }> }
}

/** The holders of a moving log are those that it will have afterwards. */
async function readLog(connection: Connection, stream: string): Promise<LogState | undefined> {
  const info = await readStreamInfo(connection, stream)
  if (info === undefined) return undefined
  const { leader, replicas = [], desired }: StreamCluster = info.cluster ?? {}
  const present = [...(leader === undefined ? [] : [leader]), ...replicas.map(({ name }) => name)]
  const isComplete = leader !== undefined && present.length === info.config.num_replicas
  return {
    stream,
    leader,
    holders: (desired?.replicas?.map(({ name }) => name) ?? present).toSorted(),
    isSettled: isComplete && desired === undefined && replicas.every(({ current }) => current),
  }
}

/** A server that has its tag also has the permissions for moves, because both are in the same file. */
async function findUntaggedServers({ connection, manifest }: Cluster): Promise<ReadonlyArray<string>> {
  const untagged = new Set(manifest.log.servers.map(({ name }) => name))
  using _ = pollServers(connection, "settings", ({ server: { name, tags } }) => {
    if (tags?.includes(name.toLowerCase())) untagged.delete(name)
  })
  await until(() => untagged.size === 0, { timeoutMs: SERVERS_TIMEOUT_MS })
  return [...untagged]
}

/** Keeps the order of each log's moves, and never puts two of them into one batch. */
function batchesOf(moves: ReadonlyArray<LogMove>): ReadonlyArray<ReadonlyArray<LogMove>> {
  const batches: Array<Array<LogMove>> = []
  for (const move of moves) {
    const previous = batches.findLastIndex((batch) => batch.some(({ stream }) => stream === move.stream))
    const open = batches.slice(previous + 1).find(({ length }) => length < MOVES_AT_ONCE_MAX)
    if (open === undefined) batches.push([move])
    else open.push(move)
  }
  return batches
}

function changesOf(moves: ReadonlyArray<LogMove>): ReadonlyArray<StreamChange> {
  return moves.map((move) => ({ _tag: "Move", ...move }))
}

async function moveCopies(
  { connection, manifest, timeoutMs }: Cluster,
  moves: ReadonlyArray<LogMove>,
): Promise<void> {
  const obstacle = await findRoomObstacle(connection, changesOf(moves))
  if (obstacle !== undefined) throw new Error(obstacle.problem)
  await using system = await connectAsSystemUser(manifest)
  const advance = async ({ stream, from, to }: LogMove): Promise<ReadonlyArray<string>> => {
    const log = await readLog(connection, stream)
    if (log?.isSettled !== true) return [describeUnsettled(stream)]
    if (!log.holders.includes(from)) return []
    // A repeated request changes nothing, because JetStream refuses to move a copy that is leaving already.
    const problem = await request(system, `${MOVE_API}.${stream}`, { server: from, tags: [to.toLowerCase()] })
    return [problem === undefined ? describeUnsettled(stream) : `${stream} cannot move to ${to}: ${problem}`]
  }
  const obstacles = await waitUntilClear(
    async () => (await Promise.all(moves.map(advance))).flat(),
    timeoutMs,
  )
  if (obstacles !== undefined) throw new Error(obstacles)
}

async function moveLeader({ connection, timeoutMs }: Cluster, { stream, to }: LogMove): Promise<void> {
  const isDone = async (): Promise<boolean> => (await readLog(connection, stream))?.leader === to
  const obstacles = await waitUntilClear(async () => {
    const log = await readLog(connection, stream)
    if (log?.isSettled !== true) return [describeUnsettled(stream)]
    if (log.leader === to) return []
    const problem = await request(connection, `${STEP_DOWN_API}.${stream}`, { placement: { preferred: to } })
    await until(isDone, { timeoutMs: HANDOVER_MS })
    return [problem ?? `${to} does not lead ${stream} yet`]
  }, timeoutMs)
  if (obstacles !== undefined) throw new Error(obstacles)
}

function describeUnsettled(stream: string): string {
  return `a copy of ${stream} is still moving or catching up`
}
