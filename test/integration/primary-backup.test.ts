import { type ActorClass, type Client, Command, primaryBackup, Query, Replicated } from "lockstep"
import { changeMembership, handOver, upgradeSchema } from "lockstep/admin"
import { type Server, startServer } from "lockstep/develop"
import { setTimeout as sleep } from "node:timers/promises"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { caughtUp, HostGroup } from "../groups/hosts.ts"

const soon = { timeout: 60_000 }
let server: Server
beforeAll(async () => {
  server = await startServer()
})
afterAll(() => server.stop())

interface Diary {
  note(id: string): Promise<{ readonly place: number; readonly atMs: number }>
  all(): ReadonlyArray<{ readonly id: string; readonly atMs: number }>
}

/** Records notes with timestamps from the primary's clock. */
function diary(mode: ReturnType<typeof primaryBackup>): ActorClass<Diary> {
  @Replicated({ name: "test/Diary", version: 1, mode })
  class Noted implements Diary {
    notes: Array<{ id: string; atMs: number }> = []

    @Command()
    async note(id: string): Promise<{ place: number; atMs: number }> {
      const atMs = Date.now()
      await sleep(1)
      return { place: this.notes.push({ id, atMs }) - 1, atMs }
    }

    @Query()
    all(): ReadonlyArray<{ id: string; atMs: number }> {
      return this.notes
    }
  }
  return Noted
}

const MODES = {
  synchronous: primaryBackup({ replication: "synchronous" }),
  "semi-synchronous": primaryBackup({ replication: "semi-synchronous", acknowledgements: 1 }),
  asynchronous: primaryBackup({ replication: "asynchronous" }),
}

describe.each(Object.entries(MODES))("%s replication", (setting, mode) => {
  const actor = diary(mode)
  let group: HostGroup
  let client: Client
  beforeAll(async () => {
    group = await HostGroup.start([actor], { server, group: setting })
    client = await group.connect()
    await group.inSync()
  })
  afterAll(async () => {
    await client.close()
    await group[Symbol.asyncDispose]()
  })

  it("serves calls, and replicates the time that a command read from the clock", async () => {
    const notes = client.actor(actor, "clock")
    const begunMs = Date.now()
    const told = await Promise.all(Array.from({ length: 50 }, (_, i) => notes.note(`note ${i}`)))
    expect(told.map(({ place }) => place).toSorted((a, b) => a - b)).toEqual([...told.keys()])
    for (const { atMs } of told) expect(atMs).toBeGreaterThanOrEqual(begunMs)
    const all = await notes.all()
    expect(told.map(({ place, atMs }) => all[place]?.atMs === atMs)).not.toContain(false)
    // The backups reach the same state without executing the commands.
    await expect.poll(digests, soon).toBe(1)
  })

  it("hands over under load, and no call fails", async () => {
    await group.inSync()
    const [next = ""] = group.backups
    await underLoad(client, actor, "handed over", async () => {
      const epochs = await handOver({ servers: server.url, group: setting, to: next })
      expect(epochs.size).toBe(1)
      expect(await group.inSync()).toBe(next)
    })
  })

  it("replaces a removed primary with a standby under load, and no call fails", async () => {
    const first = await group.inSync()
    await group.startAll(["r3"])
    const voters = [...group.names, "r3"].filter((replica) => replica !== first)
    await underLoad(client, actor, "let go", async () => {
      const changed = await changeMembership({ servers: server.url, group: setting, mode, voters })
      expect(changed.rosters[0]?.epoch).toBe(2)
      // The removed replica leaves the in-sync set, and the new one joins it.
      const inSync = () => {
        const next = group.hosts.find(({ replica }) => replica === group.primary)
        return next?.status[0]?.term?.inSync.toSorted()
      }
      await expect.poll(inSync, soon).toEqual(voters)
    })
    expect(group.host(first).status[0]).toMatchObject({ role: "unlisted", term: { isPrimary: false } })
    await group.stop(first)
    await expect.poll(digests, soon).toBe(1)
  })

  it("elects a new primary when the first one stops, and reports the loss window", async () => {
    const notes = client.actor(actor, "lost")
    for (let i = 0; i < 20; i++) await notes.note(`before ${i}`)
    const first = await group.inSync()
    const termOf = (replica: string): number => group.host(replica).status[0]?.term?.term ?? 0
    const before = termOf(first)
    await group.stop(first)
    const next = await group.inSync()
    const { lossWindow = 0 } = group.host(next).status[0]?.term ?? {}
    expect(termOf(next)).toBeGreaterThan(before)
    expect(lossWindow).toBeLessThanOrEqual(setting === "asynchronous" ? Number.MAX_SAFE_INTEGER : 0)
    await notes.note("after")
    const ids = (await notes.all()).map(({ id }) => id)
    expect(ids.at(-1)).toBe("after")
    const kept = Array.from({ length: 20 }, (_, i) => `before ${i}`).filter((id) => ids.includes(id))
    expect(kept.length).toBeGreaterThanOrEqual(20 - lossWindow)
    expect(ids).toEqual([...kept, "after"])
  })

  function digests(): number {
    return new Set(group.hosts.map(({ status }) => status[0]?.stateDigest())).size
  }
})

/** Runs `something` while four callers write notes. Then checks that every note exists once, in order. */
async function underLoad(
  client: Client,
  actor: ActorClass<Diary>,
  name: string,
  something: () => Promise<void>,
): Promise<void> {
  const stop = new AbortController()
  const call = async (key: string): Promise<number> => {
    const notes = client.actor(actor, key)
    let noted = 0
    while (!stop.signal.aborted) await notes.note(`${noted++}`)
    return noted
  }
  const keys = ["a", "b", "c", "d"].map((key) => `${name} ${key}`)
  const calls = keys.map(call)
  await sleep(200)
  await something()
  await sleep(200)
  stop.abort()
  const counts = await Promise.all(calls)
  for (const [index, key] of keys.entries()) {
    const ids = (await client.actor(actor, key).all()).map(({ id }) => id)
    expect(ids).toEqual(Array.from({ length: counts[index] ?? 0 }, (_, i) => `${i}`))
  }
}

it("halts a replica that was started with a different setting, and keeps serving", async () => {
  const actor = diary(MODES.synchronous)
  await using group = await HostGroup.start([actor], { server, group: "other-setting" })
  await using client = await group.connect()
  await group.inSync()
  const [backup = ""] = group.backups
  await group.stop(backup)
  const halts: Array<string> = []
  const other = await group.start(backup, {
    actors: [diary(MODES.asynchronous)],
    onEvent: (event) => event.event === "halted" && halts.push(`${event.reason}: ${event.detail}`),
  })
  await expect.poll(() => other.live, soon).toBe(false)
  expect(halts).toEqual([
    expect.stringMatching(
      /^other-setting: this replica was started with primary-backup, asynchronous, .* the same mode options$/,
    ),
  ])
  expect(await client.actor(actor, "d").note("a")).toMatchObject({ place: 0 })
})

describe("a primary-backup group", () => {
  const mode = primaryBackup({ replication: "synchronous" })

  @Replicated({
    name: "test/Diary",
    version: 2,
    mode,
    migrations: {
      1: ({ notes }: { readonly notes: ReadonlyArray<{ id: string }> }) => ({
        ids: notes.map(({ id }) => id),
      }),
    },
  })
  class NextDiary {
    ids: Array<string> = []

    @Command()
    write(id: string): number {
      return this.ids.push(id)
    }

    @Query()
    written(): ReadonlyArray<string> {
      return this.ids
    }
  }

  it("is upgraded by a rolling restart, the primary last", async () => {
    const old = diary(mode)
    await using group = await HostGroup.start([old], { server, group: "upgraded" })
    await using client = await group.connect()
    await client.actor(old, "d").note("by the old build")
    const primary = await group.inSync()
    for (const replica of [...group.backups, primary]) {
      await group.stop(replica)
      await group.start(replica, { actors: [NextDiary] })
      await caughtUp(group.hosts)
    }
    const next = client.actor(NextDiary, "d")
    expect(await next.write("by the new one")).toBe(2)
    expect(await next.written()).toEqual(["by the old build", "by the new one"])
  })

  it("rejects upgradeSchema(), and explains that it needs no log entry", async () => {
    await expect(upgradeSchema({ servers: server.url, actors: [NextDiary] })).rejects.toThrow(
      /^upgradeSchema\(\) does not apply to primary-backup classes\. Instead, restart the replicas with the new code/,
    )
  })
})
