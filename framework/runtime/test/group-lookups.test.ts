import { setImmediate } from "node:timers/promises"
import { Epoch, GroupName, Partition } from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import { expect, it, vi } from "vitest"
import { GroupLookups } from "../src/transport/group-lookups.ts"

it("gives one lookup's result to all that have asked for the group, also after a failure", async () => {
  const [shop, heard] = [GroupName("shop"), new Array<string>()]
  let reads = 0
  const lookups = new GroupLookups({
    readLog: () => Promise.reject(new Error("unused")),
    describe: async (group) => {
      if (++reads === 1) throw new Error("the server is down")
      return { group } as GroupDescriptor
    },
  })
  const [a, b, closed] = [() => heard.push("a"), () => heard.push("b"), () => heard.push("closed")]
  for (const listener of [a, b, closed]) lookups.lookUp(shop, listener)
  await setImmediate()
  lookups.remove(closed)
  lookups.lookUp(shop, a)
  await setImmediate()
  expect([reads, heard]).toEqual([2, ["a", "b"]])
})

it("rereads only the rosters of a placed group's senders, and an old one before its packet counts", async () => {
  using now = vi.spyOn(performance, "now").mockReturnValue(0)
  const [group, reads] = [GroupName("shop"), new Array<number | "all">()]
  const log = { logId: "first", roster: { epoch: Epoch(1), voters: [], standbys: [] } }
  const lookups = new GroupLookups({
    async describe() {
      reads.push("all")
      const [rosters, logIds, founders] = [log.roster, log.logId, []].map((one) =>
        Array.from({ length: 256 }, () => one),
      )
      return { group, rosters, logIds, placement: { founders } } as unknown as GroupDescriptor
    },
    async readLog({ partition }) {
      reads.push(partition)
      return log
    },
  })
  const listener = vi.fn<(found: GroupDescriptor) => void>()
  const lookUp = async () => {
    lookups.lookUp(group, listener)
    await setImmediate()
    return reads.splice(0)
  }
  expect(await lookUp()).toEqual(["all"])
  expect(lookups.noteSender({ group, partition: Partition(7) })).toBeUndefined()
  expect([await lookUp(), await lookUp()]).toEqual([[7, 0], [0]])

  now.mockReturnValue(60_000)
  log.roster = { ...log.roster, epoch: Epoch(2) }
  await lookups.noteSender({ group, partition: Partition(9) })
  expect(listener.mock.lastCall?.[0].rosters[9]?.epoch).toBe(2)
  log.logId = "restored"
  expect(await lookUp()).toContain("all")
})
