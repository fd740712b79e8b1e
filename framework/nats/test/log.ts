import { ClientId, type Entry, GroupName, Partition, ReplicaId } from "@lockstep/core"
import {
  type AppendResult,
  type Connection,
  createGroup,
  type LogInfo,
  openLogAppender,
  openConnection,
  openLogTail,
  type Server,
} from "@lockstep/nats"
import { jetstreamManager } from "@nats-io/jetstream"

/** The log of a fresh group, and a connection to its server. */
export interface Log extends AsyncDisposable {
  readonly connection: Connection
  readonly group: GroupName
  readonly partition: Partition
  readonly stream: string
}

let groups = 0

export async function makeLog(
  server: Server,
  bounds: { maxBytes?: number; maxEntryBytes?: number } = {},
): Promise<Log> {
  const group = GroupName(`g${++groups}`)
  const connection = await openConnection({ servers: server.url, name: "test" })
  await createGroup(connection, {
    group,
    replicas: [ReplicaId("r0")],
    partitions: 1,
    checkpointEveryBatches: 1000,
    log: { copies: 1, maxBytes: 1024 ** 2, maxEntryBytes: 64 * 1024, ...bounds },
    environment: "development",
    accept: [],
  })
  return {
    connection,
    group,
    partition: Partition(0),
    stream: `LOG_${group}_0`,
    [Symbol.asyncDispose]: () => connection.close(),
  }
}

/** Returns a function that appends an entry and resolves with the result. */
export function appending({ connection, group, partition }: Log) {
  const waiting = new Map<number, (result: AppendResult) => void>()
  const appender = openLogAppender(
    connection,
    { group, partition, writer: { client: ClientId("c") } },
    (token, result) => waiting.get(token)?.(result),
  )
  let token = 0
  return (payload: Uint8Array | string): Promise<AppendResult> =>
    new Promise((resolve) => {
      waiting.set(++token, resolve)
      appender.append(Buffer.from(payload), token)
    })
}

/** Opens a tail that records what it receives, and resumes after the last entry. */
export function following({ connection, group, partition }: Log, from?: () => number) {
  const entries: Array<Entry> = []
  const attached: Array<LogInfo> = []
  const away: Array<string> = []
  const pending: Array<readonly [seq: number, pending: number]> = []
  const tail = openLogTail(
    connection,
    { group, partition, from: from ?? (() => (entries.at(-1)?.seq ?? 0) + 1) },
    {
      onLogInfo: () => undefined,
      onAttached: (state) => attached.push(state),
      onUnavailable: (detail) => away.push(detail),
      onEntries: (batch) => {
        entries.push(...batch)
        pending.push([batch.at(-1)?.seq ?? 0, tail.pending])
      },
    },
  )
  return { tail, entries, attached, away, pending, seqs: () => entries.map((entry) => entry.seq) }
}

export async function deleteConsumers({ connection, stream }: Log): Promise<void> {
  const { consumers } = await jetstreamManager(connection.nats)
  for await (const consumer of consumers.list(stream)) await consumers.delete(stream, consumer.name)
}
