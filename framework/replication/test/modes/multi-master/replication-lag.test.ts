import { ReplicaId } from "@lockstep/core"
import { expect, it } from "vitest"
import { CLIENT } from "../../harness/network.ts"
import { notes } from "./harness.ts"

const [R0, R1, R2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId]

it("a replica reports each peer's replication lag and the bytes resent", () => {
  const cluster = notes()
  const spread = () => cluster.node(R0).protocol?.status.spread?.()
  cluster.network.partition([[CLIENT, R0, R1], [R2]])
  cluster.call("write", "a", "x")
  cluster.call("write", "a", "y")
  cluster.advance(5000)
  expect(spread()?.peers.get(R1)).toEqual({ records: 0, ms: 0 })
  expect(spread()?.peers.get(R2)?.records).toBe(2)
  expect(spread()?.peers.get(R2)?.ms).toBeGreaterThanOrEqual(5000)
  expect(spread()?.repairedBytes).toBe(0)
  expect(spread()?.retained).toBe(2)
  cluster.network.partition([])
  cluster.advance(2000)
  expect(spread()?.peers.get(R2)).toEqual({ records: 0, ms: 0 })
})
