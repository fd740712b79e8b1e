import { Command, Replicated } from "@lockstep/actor"
import { type Build, digest, ReplicaId } from "@lockstep/core"
import { stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { byzantine } from "../../counter.ts"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"

const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]
const [OLD, NEW] = ["old", "new"].map((name): Build => {
  const classes = new Map([["Meter", { version: 1, fields: ["sum", "noise"] }]])
  return { digest: digest(name), code: digest(name), classes, parts: new Map() }
}) as [Build, Build] // two names above

/** The number of the next executions that store a value of their own. */
let corruptions = 0

@Replicated({ name: "Meter", version: 1, mode: byzantine })
class Meter {
  sum = 0
  noise = 0

  @Command()
  add(): number {
    if (corruptions > 0) this.noise = corruptions--
    return ++this.sum
  }
}

function restart(group: Cluster, build: Build, ...names: ReadonlyArray<ReplicaId>): void {
  for (const name of names) {
    group.node(name).options = { build }
    group.restart(name)
  }
  group.advance(3000)
}

function startGroup(mode = byzantine): Cluster {
  const group = new Cluster(mode, { actors: [Meter], checkpointEveryBatches: 1000 })
  corruptions = 0
  restart(group, OLD, ...group.names)
  group.call("add", "a")
  return group
}

const recomputationsOf = (group: Cluster): number =>
  group.seen.events.filter(({ event }) => event.event === "recomputing").length

describe("a rollout whose two remaining voters disagree", () => {
  it("goes on once they have executed the last entries again", () => {
    const group = startGroup()
    corruptions = 1
    group.call("add", "a")
    restart(group, NEW, r2)
    group.advance(3000)
    expect(group.replica(r2).status.caughtUp).toBe(true)
    expect(value(group.call("add", "a"))).toBe(3)
  })

  it("executes them again only once if the code is nondeterministic", () => {
    const group = startGroup()
    corruptions = 1000
    group.call("add", "a")
    restart(group, NEW, r2)
    group.advance(60_000)
    expect([group.replica(r2).status.caughtUp, recomputationsOf(group)]).toEqual([false, 2])
  })
})

it("ends a probation on one voter's word, only if no other voter executes", () => {
  const group = startGroup()
  group.stop(r2)
  group.node(r0).options = { build: OLD, probation: "open" }
  group.restart(r0)
  group.advance(30_000)
  expect(group.replica(r0).status.probation).toBe("open")
  restart(group, NEW, r2)
  group.advance(12_000)
  expect([group.replica(r0).status.probation, group.replica(r2).status.caughtUp]).toEqual(["passed", true])
})

it("names the build that can compute a takeover's lost checkpoint again", () => {
  const group = startGroup(stateMachine({ faults: 1, faultModel: "crash" }))
  group.stop(r1)
  group.tell(r0, { _tag: "Leave" })
  group.advance(3000)
  group.node(r0).lose()
  restart(group, NEW, r0, r1)
  group.advance(25_000)
  expect(group.replica(r1).status.waits).toContain(`previous build ${OLD.digest.slice(0, 8)}`)
  restart(group, OLD, r0)
  group.advance(25_000)
  restart(group, NEW, r0)
  expect(value(group.call("add", "a"))).toBe(2)
})
