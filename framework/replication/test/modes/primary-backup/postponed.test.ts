import { Command, Query, Replicated } from "@lockstep/actor"
import { primaryBackup } from "@lockstep/replication"
import { expect, it } from "vitest"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"
import { LITTLE_ROOM } from "../../harness/sessions.ts"
import { LinkedGroups, SYNCHRONOUS } from "./linked-groups.ts"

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

@Replicated({ name: "Scan", mode: SYNCHRONOUS, group: "near" })
class Scan {
  text = ""

  @Command()
  fill(): void {
    this.text = "x".repeat(1024 * 1024)
  }

  @Query()
  size(): number {
    return this.text.length
  }
}

it("reads only 16 MiB of actors for one execution, and the client sends the other calls again", () => {
  const { near } = new LinkedGroups({ near: Scan })
  const keys = Array.from({ length: 20 }, (_, i) => `s${i}`)
  for (const key of keys) near.call("fill", key)
  const [sizes, execute] = [new Array<number>(), near.execute.bind(near)]
  near.execute = (node, output) => {
    sizes.push(output.execution.actors.length)
    execute(node, output)
  }
  const calls = keys.map((key) => near.client.issue("size", key))
  near.advance(500)
  expect(calls.map(value)).toEqual(keys.map(() => 1024 * 1024))
  expect(sizes).toEqual([16, 4])
})
