import { Command, Replicated } from "@lockstep/actor"
import { Table } from "@lockstep/core"
import { expect, it } from "vitest"
import { stateMachine } from "../../../src/index.ts"
import { Cluster } from "../../harness/cluster.ts"

const mode = stateMachine({ faults: 0, faultModel: "crash" })

@Replicated({ name: "Sheet", version: 1, mode })
class Sheet {
  lines = new Table<number, string>()

  /** Writes the same 2 MiB of pages each time. */
  @Command()
  fill(round: number): void {
    for (let i = 0; i < 35; i++) this.lines.set(i, String(round).padEnd(60_000))
  }
}

it("takes a checkpoint once calls have rewritten about 64 MiB of pages, so that a restart repeats no more", () => {
  const cluster = new Cluster(mode, { actors: [Sheet], checkpointEveryBatches: 10_000 })
  const [node] = cluster.nodes.values()
  const stableAfter = (from: number, to: number): number | undefined => {
    for (let round = from; round < to; round++) cluster.call("fill", "a", round)
    return node?.protocol?.status.stable
  }
  const before = stableAfter(0, 1)
  expect(stableAfter(1, 28)).toBe(before)
  expect(stableAfter(28, 34)).toBeGreaterThan(before ?? Infinity)
})
