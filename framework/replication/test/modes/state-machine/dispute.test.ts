import { Command, Replicated } from "@lockstep/actor"
import { stateMachine } from "@lockstep/replication"
import { expect, it } from "vitest"
import { Cluster } from "../../harness/cluster.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
let executions = 0

@Replicated({ name: "Erratic", version: 1, mode })
class Erratic {
  last = 0

  @Command()
  touch(): void {
    this.last = ++executions
  }
}

function divergedGroup() {
  const group = new Cluster(mode, { actors: [Erratic], checkpointEveryBatches: 1000 })
  group.advance(1000)
  group.call("touch", "a")
  const reporters = () => group.seen.events.filter(({ event }) => event.event === "state-disputed")
  return { group, reporters: () => reporters().map(({ from }) => from) }
}

it("finds within five minutes that the voters of a quiet group all have different states, and then rests", () => {
  const { group, reporters } = divergedGroup()
  group.advance(290_000)
  expect(reporters()).toEqual([])
  group.advance(15_000)
  expect(reporters()).toEqual(group.names)
  const { length } = group.log.entries
  group.advance(400_000)
  expect([group.log.entries.length, reporters()]).toEqual([length, group.names])
})

it("finds it within seconds of a split vote", () => {
  const { group, reporters } = divergedGroup()
  for (const name of group.names) group.tell(name, { _tag: "Checkpoint", reason: "split-vote" })
  group.advance(3000)
  expect(reporters()).toEqual(group.names)
})
