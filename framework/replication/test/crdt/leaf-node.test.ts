import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { NodeKind, WriterId } from "../../src/crdt/index.ts"
import { type DottedValue, LeafNode } from "../../src/crdt/leaf-node.ts"

const [a, b] = ["a", "b"].map((name) => WriterId(ReplicaId(name), "1"))
const everything = { has: () => true }

function part(writer: WriterId | undefined, seq: number, value: string | bigint): DottedValue {
  return { writer: writer ?? WriterId(ReplicaId("c"), "1"), seq, value, ms: seq, count: 0, isStable: false }
}

describe("stable values", () => {
  it("are pruned in counters and last-write registers, and kept in other node kinds", () => {
    const folded = (
      kind: ConstructorParameters<typeof LeafNode>[0],
      all: Array<DottedValue>,
    ): ReadonlyArray<unknown> => {
      const parts = new LeafNode(kind, all).pruned(everything)
      return parts.all.map(({ seq, value }) => [seq, value])
    }
    const assigned = [part(a, 1, "x"), part(a, 2, "y"), part(b, 1, "z")]
    const all = [
      [1, "x"],
      [2, "y"],
      [1, "z"],
    ]
    expect(folded(NodeKind.LastWrite, assigned)).toEqual([[2, "y"]])
    for (const kind of [NodeKind.Flag, NodeKind.MultiValue, NodeKind.Updates])
      expect(folded(kind, assigned)).toEqual(all)
    const added = [part(a, 1, 5n), part(a, 2, -2n), part(b, 1, 1n)]
    expect(folded(NodeKind.Counter, added)).toEqual([
      [2, 3n],
      [1, 1n],
    ])
  })
})
