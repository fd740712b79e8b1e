import { primaryBackup } from "@lockstep/replication"
import { expect, it } from "vitest"
import { Cluster } from "../../harness/cluster.ts"
import { LITTLE_ROOM } from "../../harness/sessions.ts"

it("a long-running command does not block others, however large their results are", () => {
  const group = new Cluster(primaryBackup({ replication: "synchronous" }), { sessionLimits: LITTLE_ROOM })
  group.advance(1000)
  group.call("add", "a", 1)
  const long = group.call("linger", "b")
  expect(group.lingering.length).toBe(1)
  for (let i = 0; i < 50; i++) {
    const before = group.seen.executions.length
    expect(group.call("print", "a", 100_000).outcome?._tag).toBe("Returned")
    // Postponed at most twice, then executed in a new session.
    expect(group.seen.executions.length - before).toBeLessThan(4)
  }
  expect(long.outcome).toBeUndefined()
  for (const end of group.lingering.splice(0)) end()
  group.run()
  expect(long.outcome?._tag).toBe("Returned")
})
