import { erasureCoded, stateMachine } from "lockstep"
import { changeMembership } from "lockstep/admin"
import { expect, it, vi } from "vitest"
import { HostGroup } from "../../../test/groups/hosts.ts"
import { tallyOf } from "../../runtime/test/tally.ts"

vi.setConfig({ testTimeout: 90_000, hookTimeout: 60_000 })
const checkpoints = erasureCoded({ data: 2, parity: 1 })
const mode = stateMachine({ faults: 1, faultModel: "byzantine", checkpoints })
const Tally = tallyOf(mode)

const replacements = [
  ["r0", "r3"],
  ["r1", "r4"],
  ["r2", "r5"],
] as const

it.each([0, 2, 3])(
  "an idle partition survives the replacement of %i machines and a full restart",
  async (count) => {
    await using group = await HostGroup.start([Tally], {
      create: { checkpointEveryBatches: 5 },
      hosting: { truncateMarginEntries: 0 },
    })
    {
      await using client = await group.connect()
      for (let i = 0; i < 12; i++) await client.actor(Tally, "t").add(1)
    }
    const held = () => Math.min(...group.hosts.map(({ status }) => status[0]?.durable ?? 0))
    await expect.poll(held, { timeout: 60_000 }).toBeGreaterThan(10)
    for (const [gone, next] of replacements.slice(0, count)) {
      await group.startAll([next])
      const voters = group.hosts.map(({ replica }) => replica).filter((replica) => replica !== gone)
      const before = group.host(next).status[0]?.applied ?? 0
      await changeMembership({ servers: group.server.url, mode, voters })
      // Without traffic, ticks trigger the checkpoint that gives every voter a shard.
      await expect.poll(held, { timeout: 60_000 }).toBeGreaterThan(before)
      await group.stop(gone)
    }
    const names = group.hosts.map(({ replica }) => replica)
    await group.stopAll()
    await group.startAll(names)
    await using client = await group.connect()
    expect(await client.actor(Tally, "t").add(1)).toBe(13)
  },
)
