import { ReplicaId } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { runs } from "../../../../core/test/runs.ts"
import type { Call } from "../../harness/call.ts"
import { Checkpoints } from "../../harness/checkpoints.ts"
import type { Cluster, ClusterOptions } from "../../harness/cluster.ts"
import { Disk } from "../../harness/disk.ts"
import { CLIENT } from "../../harness/network.ts"
import { ask, baskets, heal, states } from "./harness.ts"

const replica = fc.nat(2)

/** One step of a schedule. Faults may affect any number of replicas at once. */
const step = fc.oneof(
  { weight: 6, arbitrary: fc.record({ _tag: fc.constant("call" as const) }) },
  { weight: 3, arbitrary: fc.record({ _tag: fc.constant("wait" as const), ms: fc.nat(1500) }) },
  { weight: 2, arbitrary: fc.record({ _tag: fc.constant("aside" as const), replica }) },
  { weight: 1, arbitrary: fc.record({ _tag: fc.constant("another client" as const) }) },
  { weight: 2, arbitrary: fc.record({ _tag: fc.constant("restart" as const), replica }) },
  { weight: 1, arbitrary: fc.record({ _tag: fc.constant("stop" as const), replica }) },
  { weight: 1, arbitrary: fc.record({ _tag: fc.constant("cut" as const), replica }) },
  {
    weight: 1,
    arbitrary: fc.record({ _tag: fc.constant("lose" as const), each: fc.integer({ min: 1, max: 4 }) }),
  },
  { weight: 2, arbitrary: fc.record({ _tag: fc.constant("heal" as const) }) },
)

/** Disk faults: a disk reverts to its last backup (or to empty), or loses its checkpoints. */
const loss = fc.oneof(
  { weight: 1, arbitrary: fc.record({ _tag: fc.constant("save" as const), replica }) },
  { weight: 1, arbitrary: fc.record({ _tag: fc.constant("put back" as const), replica }) },
  { weight: 1, arbitrary: fc.record({ _tag: fc.constant("rot" as const), replica }) },
)

type Loss = typeof loss extends fc.Arbitrary<infer One> ? One : never
type Step = typeof step extends fc.Arbitrary<infer One> ? One : never

function take(cluster: Cluster, next: Step): void {
  const name = "replica" in next ? cluster.names[next.replica] : undefined
  switch (next._tag) {
    case "wait":
      return cluster.advance(next.ms)
    case "another client":
      return cluster.renewClient()
    case "lose": {
      let count = 0
      cluster.network.isLost = () => ++count % next.each === 0
      return
    }
    case "heal":
      return heal(cluster)
    case "call":
      return
    default:
      if (name === undefined) return
      if (next._tag === "restart") cluster.restart(name)
      else if (next._tag === "stop") cluster.stop(name)
      else if (next._tag === "cut") cluster.network.cut.add(name)
      else cluster.network.partition([[CLIENT, name], cluster.names.filter((other) => other !== name)])
  }
}

/** Runs the steps in order, then heals the cluster. */
function play(steps: ReadonlyArray<Step | Loss>, options: ClusterOptions) {
  const cluster = baskets({ limits: { deadlineMs: 5000 }, ...options })
  const saved = new Map<ReplicaId, Disk>()
  const calls: Array<Call> = []
  for (const next of steps)
    if (next._tag === "call") calls.push(cluster.call("add", "a", 1))
    else if (next._tag === "save" || next._tag === "put back" || next._tag === "rot") {
      const node = cluster.node(cluster.names[next.replica] ?? ReplicaId("r0"))
      if (next._tag === "save") saved.set(node.name, node.disk.copy())
      else {
        node.stop()
        if (next._tag === "rot") node.disk.checkpoints = new Checkpoints()
        else node.disk = saved.get(node.name)?.copy() ?? new Disk()
        node.restart()
      }
    } else take(cluster, next)
  heal(cluster)
  cluster.advance(6000)
  cluster.renewClient() // the old session may depend on lost writes
  const isUnknown = ({ outcome, error }: Call): boolean => outcome === undefined && error?.tookEffect !== "no"
  return {
    states: states(cluster).size,
    total: ask(cluster, "get", "a"),
    acknowledged: calls.filter(({ outcome }) => outcome !== undefined).length,
    unknown: calls.filter(isUnknown).length,
  }
}

describe.each([
  { kept: "nothing but a journal", options: {} },
  { kept: "checkpoints", options: { checkpointEveryBatches: 5, checkpointEveryBytes: 500 } },
])("under any replica and network faults, with $kept,", ({ options }) => {
  it(
    "replicas converge on a state that has each acknowledged write exactly once",
    { timeout: 600_000 },
    async () => {
      await fc.assert(
        fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
          const played = play(steps, options)
          expect(played.states).toBe(1)
          expect(played.total).toBeGreaterThanOrEqual(played.acknowledged)
          expect(played.total).toBeLessThanOrEqual(played.acknowledged + played.unknown)
        }),
        { numRuns: runs(300, 25) },
      )
    },
  )

  it(
    "replicas converge with no duplicated write, even if disks revert to backups",
    { timeout: 600_000 },
    async () => {
      await fc.assert(
        fc.property(fc.array(fc.oneof({ weight: 5, arbitrary: step }, loss), { maxLength: 40 }), (steps) => {
          const played = play(steps, options)
          expect(played.states).toBe(1)
          expect(played.total).toBeLessThanOrEqual(played.acknowledged + played.unknown)
        }),
        { numRuns: runs(300, 25) },
      )
    },
  )
})
