import { Command, connect, lastWriteWins, multiMaster, Query, Replicated } from "lockstep"
import { developSites } from "lockstep/develop"
import { expect, it } from "vitest"
import { inMemory } from "../telemetry/in-memory.ts"
import { Meters } from "../telemetry/meters.ts"
import { values } from "../telemetry/points.ts"
import { METRICS } from "../../framework/runtime/src/telemetry/metrics/metrics.ts"

@Replicated({ name: "test/Door", version: 1, mode: multiMaster({ conflicts: lastWriteWins(), replicas: 3 }) })
class Door {
  colour = "white"

  @Command()
  paint(colour: string): void {
    this.colour = colour
  }

  @Query()
  look(): string {
    return this.colour
  }
}

const soon = { timeout: 30_000 }
const { named } = inMemory()

it("metrics and spans show the lag of partitioned sites, then the repair and the write that the merge dropped", async () => {
  await using meters = new Meters()
  await using sites = await developSites([Door])
  await using here = await connect({ servers: sites.servers[0] ?? "" })
  await using there = await connect({ servers: sites.servers[1] ?? "" })
  const doors = [here, there].map((client) => client.actor(Door, "front"))
  await Promise.all(doors.map((door) => door.look()))
  sites.cut()
  for (const [site, door] of doors.entries()) {
    await door.look() // makes the client pick its site's replica
    await door.paint(`colour ${site}`)
  }
  expect(await values(meters, METRICS.peerMissing)).toMatchObject({ "r0 r1": 1, "r1 r0": 1, "r2 r0": 0 })
  await expect.poll(async () => (await values(meters, METRICS.peerLag))["r0 r1"], soon).toBeGreaterThan(1)
  expect(await values(meters, METRICS.peerRetained)).toEqual({ r0: 1, r1: 1, r2: 0 })
  expect(named("merge")).toEqual([])

  sites.join()
  const total = async (metric: Parameters<typeof values>[1]): Promise<number> =>
    Object.values(await values(meters, metric)).reduce((sum, value) => sum + value)
  await expect.poll(() => total(METRICS.peerMissing), soon).toBe(0)
  expect(await total(METRICS.peerLag)).toBe(0)
  expect(await total(METRICS.peerRepaired)).toBeGreaterThan(0)
  expect(await values(meters, METRICS.events)).toMatchObject({ "r0 overwritten": 1, "r1 overwritten": 0 })
  expect(named("merge").map(({ attributes }) => attributes)).toEqual([
    {
      "lockstep.group": "main",
      "lockstep.partition": 0,
      "lockstep.replica": "r0",
      "lockstep.peer": "r1",
      "lockstep.field": "test/Door/colour",
    },
  ])
})
