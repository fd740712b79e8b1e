import { primaryBackup, type ReplicationMode } from "@lockstep/replication"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import type { Call } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"
import { runs } from "../../../../core/test/runs.ts"

const SAFE: ReadonlyArray<ReplicationMode> = [
  primaryBackup({ replication: "synchronous" }),
  primaryBackup({ replication: "semi-synchronous", acknowledgements: 1 }),
]

/** One step of a schedule. At most one replica is down or cut off, and it recovers before the next fault. */
const step = fc.oneof(
  { weight: 4, arbitrary: fc.record({ _tag: fc.constant("call" as const) }) },
  {
    weight: 2,
    arbitrary: fc.record({ _tag: fc.constant("wait" as const), ms: fc.integer({ min: 50, max: 1500 }) }),
  },
  { weight: 1, arbitrary: fc.record({ _tag: fc.constant("stop" as const), replica: fc.nat(2) }) },
  { weight: 1, arbitrary: fc.record({ _tag: fc.constant("cut" as const), replica: fc.nat(2) }) },
  // With the client, but without the log and its peers: the worst case for a primary.
  { weight: 1, arbitrary: fc.record({ _tag: fc.constant("aside" as const), replica: fc.nat(2) }) },
  { weight: 2, arbitrary: fc.record({ _tag: fc.constant("heal" as const) }) },
  { weight: 1, arbitrary: fc.record({ _tag: fc.constant("log" as const) }) },
  { weight: 1, arbitrary: fc.record({ _tag: fc.constant("handOver" as const), replica: fc.nat(2) }) },
)

describe("with one faulty replica at a time,", () => {
  it.each(SAFE)(
    "every acknowledged write is applied once, and no write twice ($clientKey)",
    { timeout: 600_000 },
    async (mode) => {
      await fc.assert(
        fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
          const { value, acknowledged, unknown } = play(mode, steps)
          expect(value).toBeGreaterThanOrEqual(acknowledged)
          expect(value).toBeLessThanOrEqual(acknowledged + unknown)
        }),
        { numRuns: runs(300, 15) },
      )
    },
  )

  it("an asynchronous group loses no more than its failovers report", { timeout: 600_000 }, async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
        const { value, acknowledged, unknown, window } = play(ASYNCHRONOUS, steps)
        expect(value).toBeGreaterThanOrEqual(Math.max(0, acknowledged - window))
        expect(value).toBeLessThanOrEqual(acknowledged + unknown)
      }),
      { numRuns: runs(300, 15) },
    )
  })
})

const ASYNCHRONOUS = primaryBackup({ replication: "asynchronous" })

type Step = typeof step extends fc.Arbitrary<infer One> ? One : never

/** Runs the steps in order, then heals the cluster and reads the counter. */
function play(mode: ReplicationMode, steps: ReadonlyArray<Step>) {
  const group = new Cluster(mode)
  const calls: Array<Call> = []
  group.advance(1000)
  for (const next of steps) {
    const name = "replica" in next ? group.names[next.replica] : undefined
    const { isWhole } = group
    if (next._tag === "call") calls.push(group.call("add", "a", 1))
    else if (next._tag === "wait") group.advance(next.ms)
    else if (next._tag === "log") group.log.isAway = !group.log.isAway
    else if (next._tag === "heal") heal(group)
    else if (name === undefined) continue
    else if (next._tag === "handOver") group.tell(group.primary ?? name, { _tag: "HandOver", to: name })
    else if (!isWhole) continue
    else if (next._tag === "stop") group.stop(name)
    else if (next._tag === "cut") group.network.cut.add(name)
    else
      group.network.partition([
        [name, "c"],
        [...group.names.filter((other) => other !== name), "log"],
      ])
  }
  heal(group)
  group.log.isAway = false
  group.advance(15_000)
  const read = group.call("get", "a")
  group.advance(2000)
  const terms = new Map(group.seen.terms.map(({ report }) => [report.term, report.lossWindow]))
  return {
    value: Number(read.outcome?._tag === "Returned" ? read.outcome.value : -1),
    acknowledged: calls.filter(({ outcome }) => outcome !== undefined).length,
    unknown: calls.filter(({ error }) => error !== undefined && error.tookEffect !== "no").length,
    window: [...terms.values()].reduce((sum, window) => sum + window, 0),
  }
}

function heal(group: Cluster): void {
  group.network.cut.clear()
  group.network.partition([])
  for (const name of group.names) if (group.node(name).protocol === undefined) group.start(name)
  if (!group.log.isAway) group.advance(5000)
}
