import { Partition, partitionOf } from "@lockstep/core"
import { PartitionMap } from "@lockstep/replication"
import { expect, it } from "vitest"

const actors = Array.from({ length: 200 }, (_, i) => ({ type: "A", key: `k${i}` }))

it("applies a partition's count only to the actors that it had, and ignores a late or impossible one", () => {
  const map = new PartitionMap({ partitions: 2 })
  expect(map.childrenOf(Partition(1), { partitions: 6 })).toEqual([3, 5])
  map.follow(Partition(1), { partitions: 6 })
  map.follow(Partition(3), { partitions: 12 })
  map.follow(Partition(3), { partitions: 6 })
  map.follow(Partition(0), { partitions: 3 })
  const owners = [0, 1, 0, 3, 0, 5, 0, 1, 0, 9, 0, 5]
  for (const actor of actors)
    expect(map.partitionOf(actor)).toBe(owners[partitionOf(actor, { partitions: 12 })])
})

it("keeps the actors of a partition that has not split again, when its parent has", () => {
  const map = new PartitionMap({ partitions: 1 })
  map.follow(Partition(0), { partitions: 2 })
  map.follow(Partition(0), { partitions: 4 })
  for (const actor of actors)
    expect(map.partitionOf(actor)).toBe([0, 1, 2, 1][partitionOf(actor, { partitions: 4 })])
  expect([1, 2, 3].map((other) => map.isUnknownChild(Partition(1), Partition(other)))).toEqual([
    false,
    false,
    true,
  ])
})
