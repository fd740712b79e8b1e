import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { GroupName } from "@lockstep/core"
import { listGroups, openConnection, readHostedClasses } from "@lockstep/nats"
import { type ActorClass, connect, host, type HostOptions, stateMachine } from "lockstep"
import { createGroup, truncateLogs } from "lockstep/admin"
import { type Server, startServer } from "lockstep/develop"
import { afterEach, beforeEach, describe, expect, it } from "vitest"
import { HostGroup } from "../../../../test/groups/hosts.ts"
import { tally, VOTING } from "./tally.ts"

const ALONE = stateMachine({ faults: 0, faultModel: "crash" })
const [Cart, Account, Moved] = [
  tally("Cart", ALONE),
  tally("Account", ALONE),
  tally("Account", ALONE, "bank"),
]
const ACCEPTING = { accept: ["removed-class-data"] } as const

let server: Server
let dataDir: string
beforeEach(async () => {
  server = await startServer()
  dataDir = mkdtempSync(join(tmpdir(), "lockstep-moved-"))
})
afterEach(async () => {
  await server.stop()
  rmSync(dataDir, { recursive: true })
})

/** Runs a replica of these classes, and adds to an actor of the first. */
async function addWith(
  [first, ...others]: readonly [typeof Account, ...Array<ActorClass>],
  options: Partial<HostOptions> = {},
): Promise<number> {
  const [common, actors] = [{ servers: server.url, group: options.group ?? "main" }, [first, ...others]]
  await using _ = await host({
    ...common,
    actors,
    replica: "r0",
    dataDir,
    create: { replicas: ["r0"] },
    ...options,
  })
  await using client = await connect({ ...common, limits: { deadlineMs: 30_000 } })
  return await client.actor(first, "ada").add()
}

describe("a class that gets another group", { timeout: 60_000 }, () => {
  it.each([
    ["keeps another class", [Cart]],
    ["has no class left", []],
  ])("is refused before that group exists, if its old group %s", async (_, others) => {
    await addWith([Account, ...others])
    await expect(addWith([Moved, ...others])).rejects.toThrow(
      /^this build moves the class Account to group bank, but its data is in group main/,
    )
    await using connection = await openConnection({ servers: server.url, name: "operator" })
    expect(await listGroups(connection)).toEqual(["main"])
    expect(await addWith([Account, ...others])).toBe(2)
  })

  it("is refused if the replica gets another default group", async () => {
    await addWith([Account])
    await expect(addWith([Account], { group: "shop" })).rejects.toThrow(
      "moves the class Account to group shop",
    )
  })

  it.each([
    ["the default group", Account, Moved, "to group bank, but its data is in group main"],
    ["a named group", Moved, Account, "to group main, but its data is in group bank"],
    ["one named group for another", Moved, tally("Account", ALONE, "vault"), "its data is in group bank"],
  ])("is refused on a new disk, if it leaves %s", async (_, before, after, refusal) => {
    await addWith([before])
    const newDisk = { dataDir: join(dataDir, "new") }
    await expect(addWith([after], newDisk)).rejects.toThrow(refusal)
    expect(await addWith([before], newDisk)).toBe(2)
  })

  it("is refused on a new disk if only the peers know of it, and its new group has been created", async () => {
    const [basket, account, moved] = [
      tally("Cart", VOTING),
      tally("Account", VOTING),
      tally("Account", VOTING, "bank"),
    ]
    await using group = await HostGroup.start([basket], { server })
    await group.stopAll()
    for (const replica of group.names) await group.start(replica, { actors: [basket, account] })
    await createGroup({
      servers: server.url,
      group: "bank",
      actors: [moved],
      replicas: group.names,
      log: { copies: 1, maxBytes: 2 ** 26, maxEntryBytes: 2 ** 20 },
      environment: "development",
    })
    await group.stop("r0")
    await expect(group.start("r0", { actors: [basket, moved], dataDir })).rejects.toThrow(
      "to group bank, but its data is in group main",
    )
  })

  it("starts on a new disk after an accepted move, and beside another project's class of the same name", async () => {
    await addWith([Account])
    await addWith([Moved], ACCEPTING)
    expect(await addWith([Moved], { dataDir: join(dataDir, "new") })).toBe(2)
    expect(await addWith([Account], { dataDir: join(dataDir, "other"), group: "other" })).toBe(1)
  })

  it("needs the acceptance for one start, and again to return to its old actors", async () => {
    for (const _ of [1, 2, 3]) await addWith([Account])
    expect([await addWith([Moved], ACCEPTING), await addWith([Moved])]).toEqual([1, 2])
    await expect(addWith([Account])).rejects.toThrow("to group main, but its data is in group bank")
    expect([await addWith([Account], ACCEPTING), await addWith([Account])]).toEqual([4, 5])
    await expect(addWith([Moved])).rejects.toThrow("to group bank, but its data is in group main")
  })
})

describe(
  "a class that has joined its group later, and whose replicas are all down",
  { timeout: 60_000 },
  () => {
    const PRODUCTION = {
      environment: "production",
      accept: ["single-copy-log", "sync-interval", "unverified-sync-interval"],
    } as const

    async function hostUntilRecorded(
      actors: ReadonlyArray<ActorClass>,
      group: string,
      accept: typeof ACCEPTING.accept | [] = [],
    ) {
      const options = { ...PRODUCTION, accept: [...PRODUCTION.accept, ...accept], servers: server.url }
      await using _ = await host({ ...options, actors, replica: "r0", dataDir, create: { replicas: ["r0"] } })
      await using connection = await openConnection({ servers: server.url, name: "operator" })
      await expect
        .poll(() => readHostedClasses(connection, GroupName(group)), { timeout: 30_000 })
        .toContain("Account")
    }

    it("is refused on a new disk, also if its new group has been created for it", async () => {
      await addWith([Cart], PRODUCTION)
      await hostUntilRecorded([Cart, Account], "main")
      const newDisk = { ...PRODUCTION, dataDir: join(dataDir, "new") }
      await expect(addWith([Moved], newDisk)).rejects.toThrow("its data is in group main")
      const log = { copies: 1, maxBytes: 2 ** 26, maxEntryBytes: 2 ** 20 } as const
      await createGroup({
        ...PRODUCTION,
        servers: server.url,
        group: "bank",
        actors: [Moved],
        replicas: ["r0"],
        log,
      })
      await expect(addWith([Moved], newDisk)).rejects.toThrow("its data is in group main")
      expect(await addWith([Account, Cart], PRODUCTION)).toBe(1)
    })

    it("does not return to its old actors on a new disk, after an accepted move", async () => {
      await hostUntilRecorded([Account], "main")
      await hostUntilRecorded([Moved], "bank", ACCEPTING.accept)
      const newDisk = { ...PRODUCTION, dataDir: join(dataDir, "new") }
      await expect(addWith([Account], newDisk)).rejects.toThrow("its data is in group bank")
    })

    it("is recorded by truncateLogs() for replicas that have not done so", async () => {
      await using group = await HostGroup.start([Cart, Account], { server })
      await using connection = await openConnection({ servers: server.url, name: "operator" })
      expect(await readHostedClasses(connection, GroupName("main"))).toEqual([])
      await truncateLogs({ servers: group.server.url, mode: ALONE, marginEntries: 0 })
      expect((await readHostedClasses(connection, GroupName("main"))).toSorted()).toEqual(["Account", "Cart"])
    })
  },
)
