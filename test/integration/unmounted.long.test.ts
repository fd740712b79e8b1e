import { readFileSync } from "node:fs"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { Command, crdt, leaderless, multiMaster, PNCounter, primaryBackup, Replicated } from "lockstep"
import { changeMembership } from "lockstep/admin"
import { expect, it, vi } from "vitest"
import { assessHealth } from "../../framework/operator/src/readers/status/health.ts"
import { survey } from "../../framework/operator/src/readers/status/survey.ts"
import { caughtUp, HostGroup } from "../groups/hosts.ts"

const asynchronous = primaryBackup({ replication: "asynchronous" })

@Replicated({ name: "test/Tally", version: 1, mode: asynchronous })
class Tally {
  count = 0

  @Command()
  add(): number {
    return ++this.count
  }
}

@Replicated({
  name: "test/SynchronousTally",
  version: 1,
  mode: primaryBackup({ replication: "synchronous" }),
})
class SynchronousTally {
  count = 0

  @Command()
  add(): number {
    return ++this.count
  }
}

function mergedTally(mode: ReturnType<typeof multiMaster | typeof leaderless>) {
  @Replicated({ name: "test/Merged", version: 1, mode })
  class Merged {
    count = new PNCounter()

    @Command()
    add(): number {
      this.count.add(1)
      return this.count.value
    }
  }
  return Merged
}

const MERGED = [
  { mode: "multiMaster", type: mergedTally(multiMaster({ conflicts: crdt() })) },
  { mode: "leaderless", type: mergedTally(leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() })) },
]

type Type = new () => { add(): number }

async function add(group: HostGroup, type: Type): Promise<number> {
  // A multiMaster replica that is ready may still be fetching a write from one that has started later.
  if (type === MERGED[0]?.type)
    await vi.waitUntil(
      () => new Set(group.hosts.map(({ status }) => status[0]?.stateDigest())).size === 1,
      30_000,
    )
  await using client = await group.connect()
  return await client.actor(type, "t").add()
}

/** Counts to five, and restarts all replicas on empty folders. */
async function unmountAll(group: HostGroup, type: Type): Promise<void> {
  for (let i = 0; i < 5; i++) await add(group, type)
  if (type === Tally) await group.abreast()
  await group.stopAll()
  for (const name of group.names) await group.start(name, { dataDir: group.dataDir(`${name}-empty`) })
  await vi.waitUntil(() => group.hosts.some(({ status }) => status[0]?.waits?.includes("mounted")), 30_000)
}

it.concurrent.each([{ mode: "primaryBackup", type: Tally }, ...MERGED])(
  "$mode serves nothing from empty folders, and everything once its disks are back",
  async ({ type }) => {
    await using group = await HostGroup.start([type])
    await unmountAll(group, type)
    await using client = await group.connect({ limits: { deadlineMs: 4000 } })
    await expect(client.actor<{ add(): number }>(type, "other").add()).rejects.toHaveProperty("_tag")
    const status = await survey({ servers: group.server.url, group: "main" })
    expect(assessHealth(status, []).health).toBe("down")
    for (const name of group.names) {
      await group.stop(name)
      await group.start(name)
    }
    await caughtUp(group.hosts)
    expect(await add(group, type)).toBe(6)
  },
  120_000,
)

it.concurrent.each(MERGED)(
  "$mode is down until enough replicas accept the loss, and then starts over",
  async ({ mode, type }) => {
    await using group = await HostGroup.start([type])
    await unmountAll(group, type)
    for (const name of mode === "leaderless" ? ["r0", "r1"] : ["r0"]) {
      const status = await survey({ servers: group.server.url, group: "main" })
      expect(assessHealth(status, []).health).toBe("down")
      const idOf = () =>
        /LOCKSTEP_ACCEPT_DATA_LOSS=(\S+)\)/.exec(group.host(name).status[0]?.waits ?? "")?.[1]
      const id = await vi.waitUntil(idOf, 30_000)
      await group.stop(name)
      await group.start(name, { dataDir: group.dataDir(`${name}-empty`), acceptDataLoss: [id] })
      await caughtUp([group.host(name)])
    }
    await caughtUp(group.hosts)
    expect(await add(group, type)).toBe(1)
  },
  120_000,
)

/** Moves one replica after the other to a temporary folder, and counts from one to two there. */
async function unmountInTurn(group: HostGroup, type: Type): Promise<void> {
  await add(group, type)
  await restartInTurn(group, (name) => `${name}-temporary`)
  expect(await add(group, type)).toBe(2)
}

async function restartInTurn(
  group: HostGroup,
  folderOf: (name: string) => string,
  names = group.names,
): Promise<void> {
  for (const name of names) {
    await group.stop(name)
    await group.start(name, { dataDir: group.dataDir(folderOf(name)) })
    await caughtUp(group.hosts)
  }
}

it.concurrent.each([
  { mode: "primaryBackup", type: Tally },
  { mode: "synchronous", type: SynchronousTally },
  ...MERGED,
])(
  "$mode serves nothing from outdated disks that return together, and everything if they return in turn",
  async ({ type }) => {
    await using group = await HostGroup.start([type])
    await unmountInTurn(group, type)
    await group.stopAll()
    for (const name of group.names) await group.start(name)
    await using client = await group.connect({ limits: { deadlineMs: 8000 } })
    await expect(client.actor<{ add(): number }>(type, "t").add()).rejects.toHaveProperty("_tag")
    const status = await survey({ servers: group.server.url, group: "main" })
    expect(assessHealth(status, []).health).toBe("down")
    expect(group.hosts.map((one) => one.status[0]?.waits)).toContainEqual(expect.stringContaining("mounted"))
    await group.stopAll()
    for (const name of group.names) await group.start(name, { dataDir: group.dataDir(`${name}-temporary`) })
    await caughtUp(group.hosts)
    await restartInTurn(group, (name) => name)
    expect(await add(group, type)).toBe(3)
  },
  120_000,
)

it.concurrent.each(MERGED)(
  "$mode takes its disks back together if the temporary folders have acknowledged nothing",
  async ({ type }) => {
    await using group = await HostGroup.start([type])
    await add(group, type)
    await restartInTurn(group, (name) => `${name}-temporary`)
    await sleep(3000)
    await group.stopAll()
    await group.startAll()
    expect(await add(group, type)).toBe(2)
  },
  120_000,
)

it.concurrent.each(MERGED)(
  "$mode goes on with outdated disks if the loss is accepted, and a temporary folder still passes its writes on",
  async ({ type }) => {
    await using group = await HostGroup.start([type])
    await unmountInTurn(group, type)
    await group.stopAll()
    for (const name of group.names) await group.start(name)
    for (const name of group.names) {
      const acceptDataLoss = /LOCKSTEP_ACCEPT_DATA_LOSS=(\S+)\)/
        .exec(group.host(name).status[0]?.waits ?? "")
        ?.slice(1)
      await group.stop(name)
      await group.start(name, { acceptDataLoss: acceptDataLoss ?? [] })
    }
    await caughtUp(group.hosts)
    expect(await add(group, type)).toBe(2)
    await group.stop("r0")
    await group.start("r0", { dataDir: group.dataDir("r0-temporary") })
    await caughtUp(group.hosts)
    await restartInTurn(group, (name) => name, group.names.toReversed())
    expect(await add(group, type)).toBe(4)
  },
  120_000,
)

it.concurrent.each([3, 1000])(
  "keeps the files of a history that was given up, with a checkpoint every %i batches",
  async (checkpointEveryBatches) => {
    await using group = await HostGroup.start([Tally], { create: { checkpointEveryBatches } })
    await unmountAll(group, Tally)
    const servers = group.server.url
    await changeMembership({ servers, mode: asynchronous, voters: group.names, acceptLoss: true })
    expect(await add(group, Tally)).toBe(1)
    await group.abreast()
    await group.stop("r1")
    const journal = readFileSync(join(group.dataDir("r1"), "main-0-r1.1.journal"))
    const files: Array<string> = []
    await group.start("r1", { onEvent: (one) => void (one.event === "put-aside" && files.push(one.file)) })
    await vi.waitUntil(() => files.length > 0, 30_000)
    await group.abreast()
    expect(await add(group, Tally)).toBe(2)
    const [checkpoints = "", segment = ""] = files
    expect(checkpoints).toMatch(/r1\.sqlite\.diverged-at-/)
    expect(readFileSync(segment)).toEqual(journal)
  },
  120_000,
)
