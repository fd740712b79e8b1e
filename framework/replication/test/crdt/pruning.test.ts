import { ReplicaId } from "@lockstep/core"
import * as fc from "fast-check"
import { expect, it } from "vitest"
import { runs } from "../../../core/test/runs.ts"
import { type NodeChange, encodeChanges } from "../../src/crdt/change.ts"
import { CrdtDocument, type ChangeCausalMetadata } from "../../src/crdt/document.ts"
import { NodeKind } from "../../src/crdt/node-kind.ts"
import { nodeName } from "../../src/crdt/map-node.ts"
import { toByteString } from "../../src/crdt/byte-string.ts"
import { VersionVector, WriterId } from "../../src/crdt/version.ts"

interface Made extends ChangeCausalMetadata {
  readonly operations: Uint8Array
  readonly stable: VersionVector
  readonly plan: Uint8Array
}

class Replica {
  readonly document = CrdtDocument.empty()
  readonly seen = new VersionVector()

  hear(made: Made): void {
    if (this.seen.has(made.dot)) return
    this.document.apply(made.operations, made)
    this.document.applyPruning(made.stable, made.plan)
    this.seen.advance(made.dot)
  }
}

const KEY = toByteString("k", "key")
const within = (kind: NodeKind, change: NodeChange): NodeChange => ({
  clears: false,
  inner: [[nodeName(kind, KEY), change]],
})
const index = fc.constantFrom(0, 1, 2)
const step = fc.record({
  at: index,
  from: index,
  does: fc.constantFrom("write", "write", "hear", "join"),
  ms: fc.nat(5),
  change: fc.oneof(
    {
      weight: 3,
      arbitrary: fc.bigInt(-9n, 9n).map((value) => within(NodeKind.Counter, { clears: false, value })),
    },
    fc
      .nat(9)
      .map((value) => within(NodeKind.LastWrite, { clears: true, value: toByteString(value, "value") })),
    fc.constant<NodeChange>({ clears: true }),
  ),
})

it("planned prunings converge through operations or state merges, for any stable vector", async () => {
  const law = fc.property(fc.array(step, { maxLength: 40, size: "max" }), (steps) => {
    const replicas = [new Replica(), new Replica(), new Replica()] as const
    const records: Array<Made> = []
    for (const { at, from, does, ms, change } of steps) {
      const [me, other] = [replicas[at], replicas[from]]
      if (does === "write") {
        const writer = WriterId(ReplicaId(`r${at}`), "a")
        const [after, stable] = [me.seen.copy(), me.seen.meet(other.seen)]
        const origin = {
          dot: { writer, seq: after.last(writer) + 1 },
          stamp: { ms, count: 0, writer },
          after,
        }
        const operations = encodeChanges([[nodeName(NodeKind.Map, KEY), change]])
        const made = { ...origin, operations, stable, plan: me.document.planPruning(stable) }
        records.push(made)
        me.hear(made)
      } else if (does === "join") {
        me.document.merge(other.document.copy(), me.seen, other.seen)
        me.seen.merge(other.seen)
      } else for (const made of records) if (other.seen.has(made.dot)) me.hear(made)
    }
    for (const replica of replicas) for (const made of records) replica.hear(made)
    for (const { document } of replicas) expect(document.encode()).toEqual(replicas[0].document.encode())
  })
  await fc.assert(law, { numRuns: runs(2000) })
})
