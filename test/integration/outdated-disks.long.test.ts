import type * as nats from "@lockstep/nats"
import { Command, crdt, type HostEvent, leaderless, multiMaster, PNCounter, Replicated } from "lockstep"
import { expect, it, vi } from "vitest"
import { caughtUp, HostGroup } from "../groups/hosts.ts"

/** While `answers` is pending, the log is silent about a replica's earlier starts. */
const log = vi.hoisted(() => ({ answers: Promise.resolve() }))

vi.mock("@lockstep/nats", async (original) => {
  const actual = await original<typeof nats>()
  const recordReplicaStart: typeof actual.recordReplicaStart = (...args) =>
    log.answers.then(() => actual.recordReplicaStart(...args))
  return { ...actual, recordReplicaStart }
})

function tallyOf(mode: ReturnType<typeof multiMaster | typeof leaderless>) {
  @Replicated({ name: "test/Tally", version: 1, mode })
  class Tally {
    count = new PNCounter()

    @Command()
    add(): number {
      this.count.add(1)
      return this.count.value
    }
  }
  return Tally
}

it.each([
  { mode: "multiMaster", type: tallyOf(multiMaster({ conflicts: crdt(), replicas: 3 })), alone: ["r0"] },
  {
    mode: "leaderless",
    type: tallyOf(leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() })),
    alone: ["r0", "r1"],
  },
])(
  "$mode recovers an outdated disk that has served without the log, and keeps its writes",
  async ({ type, alone }) => {
    await using group = await HostGroup.start([type])
    const add = async (): Promise<number> => {
      await using client = await group.connect()
      return await client.actor(type, "t").add()
    }
    await add()
    await group.stopAll()
    await group.start("r0", { dataDir: group.dataDir("temporary") })
    await group.startAll(["r1", "r2"])
    await add()
    const states = () => new Set(group.hosts.map(({ status }) => status[0]?.stateDigest()))
    await expect.poll(() => states().size, { timeout: 30_000 }).toBe(1)
    await group.stopAll()

    const [{ promise, resolve }, events] = [Promise.withResolvers<void>(), Array<HostEvent["event"]>()]
    log.answers = promise
    for (const name of alone)
      await group.start(name, name === "r0" ? { onEvent: ({ event }) => void events.push(event) } : {})
    await add()
    resolve()
    await vi.waitUntil(() => events.includes("disk-lost"), 30_000)
    expect(group.host("r0").status[0]).toMatchObject({
      caughtUp: false,
      waits: expect.stringContaining("r2"),
    })

    await group.startAll(group.names.filter((name) => !alone.includes(name)))
    await caughtUp(group.hosts)
    await expect.poll(() => states().size, { timeout: 30_000 }).toBe(1)
    expect(await add()).toBe(4)
    expect(events.filter((event) => ["recovered", "failed"].includes(event))).toEqual(["recovered"])
  },
  120_000,
)
