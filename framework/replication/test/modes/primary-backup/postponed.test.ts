import { primaryBackup } from "@lockstep/replication"
import { expect, it } from "vitest"
import { Cluster } from "../../harness/cluster.ts"
import { LITTLE_ROOM } from "../../harness/sessions.ts"

it("what takes long holds nothing else up, however many bytes others are answered meanwhile", () => {
  const group = new Cluster(primaryBackup({ replication: "synchronous" }), { sessionLimits: LITTLE_ROOM })
  group.advance(1000)
  group.call("add", "a", 1)
  const long = group.call("linger", "b")
  expect(group.lingering.length).toBe(1)
  for (let i = 0; i < 50; i++) {
    const before = group.seen.executions.length
    expect(group.call("print", "a", 100_000).outcome?._tag).toBe("Returned")
    // postponed at most twice, and executed in a new session then
    expect(group.seen.executions.length - before).toBeLessThan(4)
  }
  expect(long.outcome).toBeUndefined()
  for (const end of group.lingering.splice(0)) end()
  group.run()
  expect(long.outcome?._tag).toBe("Returned")
})
