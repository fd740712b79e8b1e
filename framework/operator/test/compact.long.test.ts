import { Command, Replicated, stateMachine } from "lockstep"
import { compactGroup } from "lockstep/admin"
import { expect, it } from "vitest"
import { HostGroup } from "../../../test/groups/hosts.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Counter", version: 1, mode })
class Counter {
  value = 0

  @Command()
  add(): number {
    return ++this.value
  }
}

it("names a replica that waits for its build, instead of waiting for it", async () => {
  await using group = await HostGroup.start([Counter], { hosting: { build: "old" } })
  await expect.poll(() => group.host("r0").status[0]?.build?.executes, { timeout: 60_000 }).toBe(true)
  await group.stop("r0")
  await group.start("r0", { build: "new" })
  await expect.poll(() => group.host("r0").status[0]?.build?.executes, { timeout: 60_000 }).toBe(false)
  const { remains } = await compactGroup({ servers: group.server.url, mode })
  expect(remains).toEqual([expect.stringContaining("replica r0 runs a build that is not active")])
})
