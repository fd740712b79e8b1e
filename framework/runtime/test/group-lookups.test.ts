import { setImmediate } from "node:timers/promises"
import { GroupName } from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import { expect, it } from "vitest"
import { GroupLookups } from "../src/transport/group-lookups.ts"

it("gives one lookup's result to all that have asked for the group, also after a failure", async () => {
  const [shop, heard] = [GroupName("shop"), new Array<string>()]
  let reads = 0
  const lookups = new GroupLookups(async (group) => {
    if (++reads === 1) throw new Error("the server is down")
    return { group } as GroupDescriptor
  })
  const [a, b, closed] = [() => heard.push("a"), () => heard.push("b"), () => heard.push("closed")]
  for (const listener of [a, b, closed]) lookups.lookUp(shop, listener)
  await setImmediate()
  lookups.remove(closed)
  lookups.lookUp(shop, a)
  await setImmediate()
  expect([reads, heard]).toEqual([2, ["a", "b"]])
})
