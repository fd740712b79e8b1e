import type { ReplicationMode } from "@lockstep/replication"
import {
  type ActorContext,
  ActorError,
  type Client,
  Command,
  connect,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
} from "lockstep"
import { compactGroup } from "lockstep/admin"
import { develop } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { collect } from "../../framework/core/test/collect.ts"
import { HostGroup } from "../groups/hosts.ts"
import { FOUR_MODES } from "./modes.ts"

function profileIn(mode: ReplicationMode, options: { messaging?: true; expiresAfter?: "1 hour" } = {}) {
  @Replicated({ name: "Profile", version: 1, mode, ...options })
  class Profile {
    name = ""
    visits = 0

    @Command()
    visit(name: string): number {
      this.name = name
      return ++this.visits
    }

    @Command()
    close(isRegretted: boolean, context: ActorContext): string {
      context.delete()
      if (isRegretted) throw new ActorError("Regretted")
      return this.name
    }

    @Query()
    read(): string {
      return this.name
    }
  }
  return Profile
}

const SOON = { timeout: 30_000 }

describe.each(FOUR_MODES)("deletion and listing with %s", { timeout: 120_000 }, (_name, mode) => {
  const Profile = profileIn(mode)
  const many = Array.from({ length: 300 }, (_, i) => `user/${i}`)
  let group: HostGroup
  let client: Client
  const profile = (key: string) => client.actor(Profile, key)
  const keys = async () => (await collect(client.keys(Profile))).toSorted()
  const compact = () => compactGroup({ servers: group.server.url, mode })

  beforeAll(async () => {
    group = await HostGroup.start([Profile], { create: { partitions: 2 }, hosting: { actorBytesMax: 1 } })
    client = await group.connect()
  }, 120_000)
  afterAll(async () => {
    await client.close()
    await group[Symbol.asyncDispose]()
  }, 120_000)

  it("deletes an actor when its command ends, and only a command creates a fresh one", async () => {
    expect(await keys()).toEqual([])
    const ada = profile("ada")
    await ada.visit("Ada")
    await expect(ada.close(true)).rejects.toMatchObject({ code: "Regretted" })
    expect(await keys()).toEqual(["ada"])
    expect(await Promise.all([ada.close(false), ada.visit("Eve"), ada.close(false)])).toEqual([
      "Ada",
      1,
      "Eve",
    ])
    expect(await ada.read()).toBe("")
    expect(await keys()).toEqual([])
  })

  it("lists each lasting key once, while others come and go", async () => {
    await Promise.all([...many, "leaving"].map((key) => profile(key).visit(key)))
    const seen: Array<string> = []
    for await (const key of client.keys(Profile))
      if (seen.push(key) % 100 === 1)
        await Promise.all([profile(`new/${seen.length}`).visit("x"), profile("leaving").close(false)])
    expect(seen.filter((key) => key.startsWith("user/")).toSorted()).toEqual(many.toSorted())
    for await (const key of client.keys(Profile)) if (key.startsWith("new/")) await profile(key).close(false)
  })

  it("keeps deletions, keys and idempotency keys across a compaction and a restart of all replicas", async () => {
    const hasKeys = mode.traits.executes !== "any"
    const once = client.actor(Profile, "keyed", hasKeys ? { idempotencyKey: "first" } : {})
    await once.visit("once")
    await Promise.all(["keyed", ...many.slice(200)].map((key) => profile(key).close(false)))
    expect(await compact()).toEqual({ isComplete: true, remains: [] })
    await Promise.all([
      ...many.slice(100, 200).map((key) => profile(key).close(false)),
      profile("late").visit("Lee"),
    ])
    const expected = [...many.slice(0, 100), "late"].toSorted()
    expect(await keys()).toEqual(expected)
    await group.stopAll()
    await group.startAll()
    if (hasKeys) await once.visit("once") // a repetition, which must not bring the actor back
    await expect.poll(keys, SOON).toEqual(expected)
    expect(await Promise.all(["user/0", "user/150", "user/250"].map((key) => profile(key).read()))).toEqual([
      "user/0",
      "",
      "",
    ])
  })
})

describe.each([
  ["stateMachine", stateMachine({ faults: 1, faultModel: "byzantine" })],
  ["primaryBackup", primaryBackup({ replication: "synchronous" })],
])("expiresAfter with %s", (_name, mode) => {
  it(
    "deletes an actor without commands for that long, whatever queries it gets",
    { timeout: 60_000 },
    async () => {
      const Profile = profileIn(mode, { messaging: true, expiresAfter: "1 hour" })
      await using dev = await develop([Profile])
      await using client = await connect({ servers: dev.servers, limits: { deadlineMs: 30_000 } })
      const [idle, busy] = [client.actor(Profile, "idle"), client.actor(Profile, "busy")]
      const keysAfter = async (minutes: number): Promise<ReadonlyArray<string>> => {
        dev.advance(minutes * 60_000)
        await dev.settled()
        return (await collect(client.keys(Profile))).toSorted()
      }
      await Promise.all([idle.visit("a"), busy.visit("b")])
      expect(await keysAfter(40)).toEqual(["busy", "idle"])
      await Promise.all([idle.read(), busy.visit("b")])
      expect(await keysAfter(40)).toEqual(["busy"])
      expect(await keysAfter(40)).toEqual([])
      expect(await busy.visit("c")).toBe(1)
    },
  )
})
