import { primaryBackup } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { Cluster } from "../../harness/cluster.ts"

/** Starts a command on actor `a` that runs until the test calls `end`. */
function busy() {
  const group = new Cluster(primaryBackup({ replication: "synchronous" }), { limits: { deadlineMs: 2000 } })
  group.advance(1000)
  group.call("add", "a", 1)
  const long = group.call("linger", "a")
  const end = (): void => {
    for (const done of group.lingering.splice(0)) done()
    group.run()
  }
  return { group, long, end }
}

const refused = { _tag: "Overloaded", tookEffect: "no" }

describe("a call queued behind a long-running command", () => {
  it("is refused at its deadline and never executed", () => {
    const { group, long, end } = busy()
    const [command, query] = [group.call("add", "a", 10), group.call("get", "a")]
    const other = group.call("add", "b", 1)
    expect(other.outcome).toMatchObject({ value: 1 })
    group.advance(2100)
    expect(command.error).toMatchObject(refused)
    expect(query.error).toMatchObject(refused)
    expect(command.error?.message).toMatch(/other calls on the same actor.*was not executed/)
    // This command had started, so its outcome is unknown.
    expect(long.error).toMatchObject({ _tag: "OutcomeUnknown" })
    end()
    expect(group.call("get", "a").outcome).toMatchObject({ value: 1 })
  })

  it("is executed once and in order if that command ends in time", () => {
    const { group, long, end } = busy()
    const [first, second] = [group.call("add", "a", 10), group.call("add", "a", 100)]
    const query = group.call("get", "a")
    group.advance(1000)
    end()
    expect(long.outcome?._tag).toBe("Returned")
    expect([first, second, query].map(({ outcome }) => outcome)).toMatchObject([
      { value: 11 },
      { value: 111 },
      { value: 111 },
    ])
  })

  it("does not block later calls once it is refused", () => {
    const { group, end } = busy()
    group.call("add", "a", 10)
    group.advance(2100)
    const later = group.call("add", "a", 100)
    group.advance(500)
    end()
    expect(later.outcome).toMatchObject({ value: 101 })
  })
})
