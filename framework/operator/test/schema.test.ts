import { connect, NoQuorum } from "lockstep"
import { describe, expect, it, vi } from "vitest"
import { caughtUp, equal } from "../../../test/groups/hosts.ts"
import { Tally, TallyOfTenths, upgrades } from "./upgrades.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })
const { servers, hosts, events, start, stop, upgrade, add } = upgrades()

describe("an upgrade", () => {
  it("stops the old build at one entry per partition, and the new build continues from there", async () => {
    await start([Tally])
    expect(await add(Tally)).toEqual(["1"])
    const seqs = await upgrade([TallyOfTenths])
    expect(seqs.map((seq) => (seq ?? 0) > 1)).toEqual([true, true])
    expect(events.filter(({ event }) => event === "waits").length).toBe(6)
    expect(hosts.every(({ live, caughtUp: ready }) => live && !ready)).toBe(true)
    await stop()
    await start([TallyOfTenths])
    await caughtUp(hosts)
    expect(await add(TallyOfTenths)).toEqual(["11 tenths"])
    await equal(hosts)
    expect(await upgrade([TallyOfTenths])).toEqual(seqs)
    expect(await add(TallyOfTenths)).toEqual(["12 tenths"])
  })

  it("leaves a call undecided, and its retry returns the new build's result, executed once", async () => {
    await start([Tally])
    await using client = await connect({ servers: servers(), limits: { deadlineMs: 1000 } })
    const tally = client.actor(Tally, "t0")
    expect(await tally.add(1)).toBe("1")
    await upgrade([TallyOfTenths])
    const error: unknown = await tally.add(1).catch((cause: unknown) => cause)
    if (!(error instanceof NoQuorum)) throw error
    expect(error).toMatchObject({ tookEffect: "unknown" })
    await stop()
    await start([TallyOfTenths])
    await caughtUp(hosts)
    expect(await client.retry(error)).toBe("11 tenths")
    expect(await tally.add(1)).toBe("12 tenths")
  })

  it("to the running versions records the schema and blocks no call", async () => {
    await start([Tally])
    await upgrade([Tally])
    expect(await add(Tally)).toEqual(["1"])
    expect(hosts.map(({ status }) => status.map(({ schema }) => schema.number))).toEqual([
      [1, 1],
      [1, 1],
      [1, 1],
    ])
    await upgrade([Tally])
    expect(hosts[0]?.status[0]?.schema.number).toBe(1)
  })
})
