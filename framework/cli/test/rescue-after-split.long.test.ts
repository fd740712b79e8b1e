import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { Command, Replicated } from "@lockstep/actor"
import { GroupName, Partition } from "@lockstep/core"
import {
  describeGroup,
  openConnection,
  readAttestations,
  readLogSize,
  startServer,
  updateStream,
} from "@lockstep/nats"
import { compactGroup, createGroup, splitGroup, truncateLogs } from "@lockstep/operator"
import { votingPartitionsOf } from "@lockstep/operator/earlier"
import { collectGroupStatus } from "@lockstep/operator/readers"
import { stateMachine } from "@lockstep/replication"
import { erasedFilesIn, type HostEvent } from "@lockstep/runtime"
import { expect, it, vi } from "vitest"
import { HostGroup } from "../../../test/groups/hosts.ts"
import { findErasures, lineOf } from "../src/earlier/rescue.ts"
import { RescueSources } from "../src/earlier/rescue-sources.ts"

const SOON = { timeout: 60_000 }
const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Old", version: 1, mode })
class Account {
  balance = 0
  months: Array<string> = []

  @Command()
  close(cents: number): void {
    this.balance += cents
    this.months[3] = "closed"
  }
}

// The replicas stand in for those of 0.1.0. Today's execute a log of rules 3, but answer no call in it.
vi.mock(import("../../replication/src/modes/state-machine/earlier/rules.ts"), async (original) => ({
  ...(await original()),
  readsWireForm: () => true,
}))

it("keeps the log of erased actors until replicas have copied it, and rebuilds them after a split or a restore", async () => {
  await using server = await startServer()
  const [servers, create] = [server.url, { checkpointEveryBatches: 1 }]
  await createGroup({
    ...create,
    servers,
    replicas: ["r0", "r1", "r2"],
    log: { copies: 1, maxEntryBytes: 65_536, maxBytes: 64 * 1024 ** 2 },
    environment: "development",
  })
  await using connection = await openConnection({ servers, name: "test" })
  await updateStream(connection, "LOG_main_0", (config) => ({
    ...config,
    metadata: { ...config.metadata, "lockstep.semantics": "3" },
  }))
  // The log keeps these rules while its voters disagree on a build.
  let isMixed = true
  const hosting = (replica: string) => ({ determinism: "guarded", build: isMixed ? replica : "r0" }) as const
  await using group = await HostGroup.start([Account], { server, create, hosting })
  await using client = await group.connect()
  await client.actor(Account, "bob").close(3)
  const beforeLastCall = Math.max(...group.hosts.map(({ status }) => status[0]?.applied ?? 0))
  await client.actor(Account, "cy").close(2)
  const files = () => group.names.flatMap((one) => erasedFilesIn(group.dataDir(one), "main"))
  const counts = () => files().map(({ path }) => readFileSync(path, "utf8").trim().split("\n").length)
  await expect.poll(counts, SOON).toEqual([2, 2, 2])
  // A replica that has not stored the last checkpoint would erase an actor after its restart, and save it.
  const holders = async () => {
    const [found, log] = [new Set<string>(), { group: GroupName("main"), partition: Partition(0) }]
    for await (const { durable, seq, replica } of readAttestations(connection, log, 1))
      if (durable && seq > beforeLastCall) found.add(replica)
    return found
  }
  await expect.poll(holders, SOON).toEqual(new Set(group.names))
  isMixed = false
  await group.stopAll()

  // Lockstep 0.2.0 saves no actor. A folder in the place of its file keeps a replica from copying the log.
  const blocks = files().map(({ path, logId }) => path.replace(`${logId}.erased-1`, `copied.${logId}.new`))
  for (const { path } of files()) rmSync(path)
  for (const path of blocks) mkdirSync(path)
  const errors: Array<unknown> = []
  const onEvent = (event: HostEvent) => event.event === "truncation-failed" && errors.push(event.error)
  for (const name of group.names) await group.start(name, { truncateMarginEntries: 0, onEvent })
  await expect.poll(() => group.hosts.map(({ status }) => status[0]?.semantics), SOON).toEqual([6, 6, 6])
  await expect.poll(() => errors[0], SOON).toContain("truncation waits for a copy")
  const truncate = async () => (await truncateLogs({ servers, mode, marginEntries: 0 }))[0]
  expect((await compactGroup({ servers, mode })).remains.join()).toContain("not truncated: it may have")
  const { bytes } = await readLogSize(connection, { group: GroupName("main"), partition: Partition(0) })
  expect(bytes).toBeLessThan(100_000) // it has no padding
  await splitGroup({ servers, partitions: 2 })
  // A parent that restarts no longer knows of its child's erased actor, so the child copies both logs.
  const starts = () => files().map(({ range }) => range?.first)
  await expect.poll(() => new Set(starts()), SOON).toEqual(new Set([1, 2 ** 40]))
  expect(await truncate()).toMatchObject({ firstSeq: 1, obstacle: expect.stringContaining("only copy") })

  const descriptor = await describeGroup(connection, GroupName("main"))
  const rescue = async (from: Array<string>, logIds = descriptor.logIds) => {
    const survey = await collectGroupStatus(connection, { group: "main", patienceMs: 60_000 })
    const sources = new RescueSources(from, { ...descriptor, logIds })
    const found = await findErasures(votingPartitionsOf({ connection, mode, survey }), [Account], sources)
    const lines = Array.from(found.values(), (one) => one && JSON.parse(lineOf(one)))
    return lines
      .flatMap((one) => (one ? `${one.key} ${one.state.balance}${one.rescued.beforeRestore ? "?" : ""}` : []))
      .toSorted()
  }
  expect(await rescue([])).toEqual(["bob 3", "cy 2"])

  for (const path of blocks) rmSync(path, { recursive: true })
  await expect.poll(async () => (await truncate())?.firstSeq, SOON).toBeGreaterThan(1)
  expect(await rescue([])).toEqual([])
  expect(await rescue([group.dataDir("r0")])).toEqual(["bob 3", "cy 2"])
  expect(await rescue([group.dataDir("r0")], ["restored-0", "restored-1"])).toEqual(["bob 3?", "cy 2?"])
  const path = files().find(({ range }) => range?.first === 1)?.path ?? ""
  writeFileSync(path, readFileSync(path).fill("y", 2000, 2010))
  expect(await rescue(group.names.map((one) => group.dataDir(one)))).toEqual(["bob 3", "cy 2"])
  expect((await compactGroup({ servers, mode })).remains.join()).toContain("only after lockstep rescue")
}, 240_000)
