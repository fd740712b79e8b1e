import { randomBytes } from "node:crypto"
import { digest, GroupName, initialRoster, Partition, ReplicaId, StateTree } from "@lockstep/core"
import {
  appendToSeed,
  type Connection,
  createSeedStream,
  openConnection,
  purgeSeeds,
  readSeed,
  readStreamInfo,
} from "@lockstep/nats"
import { downloadSnapshot, SeedWriter } from "@lockstep/operator"
import {
  bucketOfRow,
  decodeBucket,
  encodeCheckpointHeader,
  type TransferRequest,
  transferRepliesTo,
} from "@lockstep/replication"
import { stateMachine } from "lockstep"
import { type Server, startServer } from "lockstep/develop"
import { afterAll, beforeAll, expect, it } from "vitest"
import { decodeFrames, encodeFrame } from "../src/backup/frames.ts"
import type { SnapshotRecord } from "../src/backup/snapshot.ts"
import { CheckpointTransfers } from "../src/transport/transfers.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const log = { group: GroupName("main"), partition: Partition(0) }
/** The large row needs several replies of a replica, and several flow control windows of the seed stream. */
const ROWS = new Map<string, Uint8Array>([
  ...Array.from({ length: 50 }, (_, index) => [`actor\0Account\0${index}`, randomBytes(20)] as const),
  ["actor\0Account\0large", randomBytes(5 * 1024 ** 2)],
])

let server: Server
let connection: Connection
beforeAll(async () => {
  server = await startServer()
  connection = await openConnection({ servers: server.url, name: "test" })
}, 60_000)
afterAll(async () => {
  await connection.close()
  await server.stop()
})

function manifestOf(rows: ReadonlyMap<string, Uint8Array>) {
  const tree = new StateTree()
  for (const [id, bytes] of rows) tree.set(id, bytes)
  const [chain, roster] = [digest("chain"), initialRoster([ReplicaId("r0")])]
  const position = { seq: 9, chain, chainBefore: chain, timeNs: 1n, roster, since: 0 }
  const header = encodeCheckpointHeader({
    ...position,
    schema: { number: 0, versions: new Map() },
    root: tree.root(),
  })
  return { header, buckets: tree.bucketDigests() }
}

const MANIFEST = manifestOf(ROWS)
const FORGED = new Map([...ROWS, ["actor\0Account\u00007", Buffer.from("a million")]])

/** Downloads the true checkpoint from replicas that serve the given manifests and rows. */
async function download(replicas: ReadonlyArray<{ manifest: typeof MANIFEST; rows: typeof ROWS }>) {
  const servers = replicas.map(({ manifest, rows }, index) => {
    const buckets = Map.groupBy(rows, ([id]) => bucketOfRow(id))
    const store = { manifest: () => manifest, bucket: (_: number, at: number) => new Map(buckets.get(at)) }
    const read = (_: string, request: TransferRequest) => transferRepliesTo(store, request)
    return new CheckpointTransfers(
      connection,
      { ...log, replica: ReplicaId(`r${index}`) },
      { read },
      () => undefined,
    )
  })
  const held = replicas.map((_, index) => ({ replica: `r${index}`, seq: 9, state: digest(MANIFEST.header) }))
  try {
    return await collect(downloadSnapshot({ connection, log, mode }, held))
  } finally {
    for (const one of servers) one.close()
  }
}

async function collect<Item>(items: AsyncIterable<Item>): Promise<ReadonlyArray<Item>> {
  const all: Array<Item> = []
  for await (const item of items) all.push(item)
  return all
}

function rootOf(records: ReadonlyArray<SnapshotRecord>): string {
  const rows = records.flatMap((one) =>
    one._tag === "Bucket" ? [...decodeBucket(one.bytes, one.index)] : [],
  )
  return digest(manifestOf(new Map(rows)).header)
}

it("a backup passes over replicas that send forged rows or forged digests", async () => {
  const records = await download([
    { manifest: MANIFEST, rows: FORGED },
    { manifest: { ...manifestOf(FORGED), header: MANIFEST.header }, rows: FORGED },
    { manifest: MANIFEST, rows: ROWS },
  ])
  expect(rootOf(records)).toBe(digest(MANIFEST.header))
})

it("a backup fails if no replica has the certified rows", async () => {
  await expect(download([{ manifest: MANIFEST, rows: FORGED }])).rejects.toThrow("no intact copy")
})

it("a seed of many messages arrives as it was written, and its log begins after the checkpoint", async () => {
  const records = await download([{ manifest: MANIFEST, rows: ROWS }])
  await createSeedStream(connection, log.group, 1)
  const writer = new SeedWriter(connection, log.group, mode)
  for (const record of records) await writer.add(record)
  const { seed = { first: 1, last: 0, digest: "" }, firstSeq } = await writer.end()
  const frames = await collect(decodeFrames(readSeed(connection, log.group, seed)))
  expect(frames.map(({ bytes }) => digest(bytes))).toEqual(records.map((one) => digest(encodeFrame(one))))
  expect(firstSeq).toBe(10)
})

it("a seed fits into an account that requires size limits, and gives its room back", async () => {
  const account = "jetstream: { max_bytes_required: true, max_file: 8MB }, users: [{ user: a, password: a }]"
  await using strict = await startServer({
    config: `accounts: { SYS: {}, A: { ${account} } }\nno_auth_user: a`,
  })
  await using limited = await openConnection({ servers: strict.url, name: "test" })
  await createSeedStream(limited, log.group, 1)
  for (const size of [1, 3]) await appendToSeed(limited, log.group, new Uint8Array(size * 1024 ** 2))
  expect((await readStreamInfo(limited, "SEED_main"))?.state).toMatchObject({ first_seq: 1, messages: 8 })
  await purgeSeeds(limited, log.group)
  expect((await readStreamInfo(limited, "SEED_main"))?.config.max_bytes).toBeLessThan(2 * 1024 ** 2)
})
