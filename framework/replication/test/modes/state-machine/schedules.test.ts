import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { byzantine, Counter, LyingCounter, ThrowingCounter } from "../../counter.ts"
import { type Call, value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"
import { runs } from "../../../../core/test/runs.ts"

/**
 * One step of a schedule: the network loses, duplicates and reorders messages, the log may not acknowledge,
 * and one replica is faulty. Once the faults stop, every call must get the correct result exactly once.
 */
const step = fc.oneof(
  { weight: 6, arbitrary: fc.record({ do: fc.constant("call" as const), key: fc.nat(2) }) },
  { weight: 4, arbitrary: fc.record({ do: fc.constant("flush" as const) }) },
  {
    weight: 6,
    arbitrary: fc.record({ do: fc.constant("append" as const), silent: fc.boolean(), at: fc.nat(3) }),
  },
  {
    weight: 6,
    arbitrary: fc.record({ do: fc.constant("read" as const), replica: fc.nat(2), max: fc.nat(3) }),
  },
  { weight: 8, arbitrary: fc.record({ do: fc.constant("vote" as const), at: fc.nat(20) }) },
  { weight: 2, arbitrary: fc.record({ do: fc.constant("ask" as const), at: fc.nat(5) }) },
  { weight: 2, arbitrary: fc.record({ do: fc.constant("lose" as const), what: fc.nat(2), at: fc.nat(5) }) },
  { weight: 2, arbitrary: fc.record({ do: fc.constant("double" as const), what: fc.nat(2), at: fc.nat(5) }) },
  { weight: 2, arbitrary: fc.record({ do: fc.constant("tick" as const), ms: fc.nat(1500) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant("restart" as const) }) },
)

type Step = typeof step extends fc.Arbitrary<infer Value> ? Value : never

const builds = { correct: Counter, lying: LyingCounter, throwing: ThrowingCounter }

describe("the state machine mode, under any schedule with one faulty replica", () => {
  it(
    "returns the correct result for every call and executes it exactly once",
    { timeout: 600_000 },
    async () => {
      const fault = fc.record({ replica: fc.nat(2), build: fc.constantFrom("correct", "lying", "throwing") })
      await fc.assert(
        fc.property(fc.array(step, { minLength: 20, maxLength: 150 }), fault, (steps, faulty) => {
          const w = new Cluster(byzantine, { limits: { deadlineMs: 1e9, windowMax: 4 } })
          const name = w.names[faulty.replica] ?? w.names[0]
          if (name === undefined) return
          const build = { actors: [builds[faulty.build]] }
          w.restart(name, build)
          const calls: Array<Call> = []
          for (const next of steps) act(w, next, calls, () => w.restart(name, build))
          settle(w)
          check(w, calls)
        }),
        { numRuns: runs(5000, 150) },
      )
    },
  )
})

function act(w: Cluster, next: Step, calls: Array<Call>, restart: () => void): void {
  switch (next.do) {
    case "call":
      calls.push(w.client.issue("add", `k${next.key}`, 1))
      break
    case "flush":
      w.client.flush()
      break
    case "append":
      w.append(next.silent ? "silent" : "acknowledged", next.at % Math.max(1, w.network.toLog.length))
      break
    case "read":
      w.read(w.names[next.replica] ?? w.names[0] ?? raise(), next.max)
      break
    case "vote":
      w.vote(next.at % Math.max(1, w.network.toClient.length))
      break
    case "ask":
      w.ask(next.at % Math.max(1, w.network.toReplica.length))
      break
    case "lose":
      ;[w.network.toLog, w.network.toClient, w.network.toReplica][next.what]?.splice(next.at, 1)
      break
    case "double": {
      const under: Array<unknown> =
        [w.network.toLog, w.network.toClient, w.network.toReplica][next.what] ?? []
      if (next.at < under.length) under.push(under[next.at])
      break
    }
    case "tick":
      w.tick(next.ms)
      break
    case "restart":
      restart()
      break
  }
}

/** Ends the faults: delivers every message until the client is idle. */
function settle(w: Cluster): void {
  for (let round = 0; round < 50 && w.client.protocol.busy; round++) {
    w.run()
    w.tick(1001)
  }
  w.run()
}

/** Checks that each key's results are 1, 2, 3, … in log order, and that the replicas' states are equal. */
function check(w: Cluster, calls: ReadonlyArray<Call>): void {
  expect(calls.map((call) => call.settled)).toEqual(calls.map(() => 1))
  for (const [key, ofKey] of Map.groupBy(calls, (call) => call.key)) {
    const answers = ofKey.map(value).toSorted((a, b) => Number(a) - Number(b))
    expect(answers, `answers of ${key}`).toEqual(ofKey.map((_, i) => i + 1))
    const bySeq = ofKey.toSorted((a, b) => Number(value(a)) - Number(value(b))).map((call) => call.seq ?? 0)
    expect(bySeq).toEqual(bySeq.toSorted((a, b) => a - b))
  }
  expect(w.seen.halts).toEqual([])
  expect(new Set(w.names.map((name) => w.replica(name).status.stateDigest())).size).toBe(1)
}

function raise(): never {
  throw new Error("a world has replicas")
}
