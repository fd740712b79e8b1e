import { Replicated, stateMachine } from "lockstep"
import { changeMembership, upgradeSchema } from "lockstep/admin"
import { expect, it, vi } from "vitest"
import { HostGroup } from "../../../test/groups/hosts.ts"
import { tallyOf } from "../../runtime/test/tally.ts"

vi.setConfig({ testTimeout: 90_000, hookTimeout: 60_000 })
const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const Tally = tallyOf(mode)

@Replicated({ name: "test/Tally", version: 2, mode, migrations: { 1: (state) => state } })
class NextTally extends Tally {}

it("a group can be upgraded again after its machines were replaced", async () => {
  await using group = await HostGroup.start([Tally], { create: { checkpointEveryBatches: 5 } })
  const servers = group.server.url
  await using client = await group.connect()
  const add = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) await client.actor(Tally, "t").add(1)
  }
  await add(3)
  await upgradeSchema({ servers, actors: [Tally] })
  await add(12)
  for (const [gone, next] of [
    ["r0", "r3"],
    ["r1", "r4"],
  ] as const) {
    await group.startAll([next])
    const voters = group.hosts.map(({ replica }) => replica).filter((replica) => replica !== gone)
    await changeMembership({ servers, mode, voters })
    await group.stop(gone)
    await add(12)
  }
  expect(await upgradeSchema({ servers, actors: [NextTally], deadlineMs: 30_000 })).toHaveLength(1)
})
