import { Readable } from "node:stream"
import { Command, Replicated } from "@lockstep/actor"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { createGroup, createSeedStream, openConnection, startServer } from "@lockstep/nats"
import { SeedWriter, splitGroup } from "@lockstep/operator"
import { downloadLatestSnapshot, replayErasures } from "@lockstep/operator/earlier"
import { collectGroupStatus } from "@lockstep/operator/readers"
import { encodeCheckpointRequest, stateMachine } from "@lockstep/replication"
import { expect, it, vi } from "vitest"
import { HostGroup } from "../../../test/groups/hosts.ts"
import { appendAsOperator } from "../../operator/src/logs/log-padding.ts"
import type * as Builds from "../../runtime/src/build/build.ts"
import { lineOf } from "../src/earlier/rescue.ts"

// These replicas announce the execution rules of Lockstep 0.2.0.
vi.mock("../../runtime/src/build/build.ts", async (load) => {
  const real = await load<typeof Builds>()
  const describeBuild: typeof real.describeBuild = (classes, options) =>
    real.describeBuild(classes, { ...options, semantics: 4 })
  return { ...real, describeBuild }
})

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const create = { checkpointEveryBatches: 1 }
const hosting = { determinism: "guarded", build: "old" } as const

@Replicated({ name: "Old", version: 1, mode })
class Account {
  balance = 0
  months: Array<string> = []

  @Command()
  close(month: number, cents: number): void {
    this.balance += cents
    this.months[month] = "closed"
  }
}

it("replays a restored log from its backup, and the log of a child from its parent's", async () => {
  await using server = await startServer()
  const servers = server.url
  await using connection = await openConnection({ servers, name: "test" })
  const partitionOf = async (group: string, index: number) => ({
    connection,
    mode,
    log: { group: GroupName(group), partition: Partition(index) },
    survey: await collectGroupStatus(connection, { group, patienceMs: 60_000 }),
  })
  const close = async (group: HostGroup, month: number) => {
    await using client = await group.connect()
    for (const key of ["bob", "cy"]) await client.actor(Account, key).close(month, key.length)
  }
  await using first = await HostGroup.start([Account], { server, create, hosting })
  await close(first, 0)
  const seq = await appendAsOperator(
    connection,
    (await partitionOf("main", 0)).log,
    encodeCheckpointRequest(),
  )
  await expect
    .poll(() => first.hosts.every(({ status }) => (status[0]?.durable ?? 0) >= seq), { timeout: 60_000 })
    .toBe(true)
  const source = await partitionOf("main", 0)

  const group = GroupName("copy")
  await createSeedStream(connection, group, 1)
  const seed = new SeedWriter(connection, group, mode)
  const backup = await Readable.from(downloadLatestSnapshot(source)).toArray()
  for (const record of backup) await seed.add(record)
  const origins = [{ source: "main", ...(await seed.end()) }]
  const log = { copies: 1, maxEntryBytes: 65_536, maxBytes: 64 * 1024 ** 2 } as const
  await createGroup(connection, {
    ...create,
    partitions: 1,
    accept: [],
    group,
    origins,
    log,
    replicas: first.names.map(ReplicaId),
    environment: "development",
  })
  for (const _ of [1, 2])
    await appendAsOperator(connection, { ...source.log, group }, encodeCheckpointRequest())
  await using restored = await HostGroup.start([Account], { server, group, create, hosting })
  await splitGroup({ servers, group, partitions: 2 })
  await close(restored, 3)

  const children = new Map()
  const parent = await replayErasures(await partitionOf(group, 0), [Account], {
    children,
    snapshot: Readable.from(backup),
  })
  const child = await replayErasures(await partitionOf(group, 1), [Account], { children })
  const balances = [parent, child].map((all) => all.map((one) => JSON.parse(lineOf(one)).state.balance))
  expect(balances).toEqual(expect.arrayContaining([[4], [6]]))
}, 180_000)
