import { ReplicaId } from "@lockstep/core"
import * as fc from "fast-check"
import { expect, it } from "vitest"
import { runs } from "../../../../core/test/runs.ts"
import { toByteString } from "../../../src/crdt/byte-string.ts"
import { encodeChanges } from "../../../src/crdt/change.ts"
import { nodeName } from "../../../src/crdt/map-node.ts"
import { NodeKind } from "../../../src/crdt/node-kind.ts"
import { WriterId } from "../../../src/crdt/version.ts"
import { RowCache } from "../../../src/modes/leaderless/row-cache.ts"
import { Row } from "../../../src/modes/leaderless/row.ts"

const step = fc.record({
  does: fc.constantFrom("add", "add", "add", "remove", "join", "join", "flush", "clear"),
  isFirst: fc.boolean(),
  id: fc.constantFrom("a", "a", "b"),
  /** A long name makes its row large, and so keeps it decoded. */
  name: fc.constantFrom("x", "y", "z".repeat(600)),
})
type Step = typeof step extends fc.Arbitrary<infer Value> ? Value : never

/** One owner's rows, both in a cache and only as bytes. */
function ownerOf(name: string, bytesMax: number) {
  const stored = new Map<string, Uint8Array | undefined>()
  const store = {
    get: (id: string) => stored.get(id),
    change: (id: string, row?: Uint8Array) => stored.set(id, row),
  }
  const [cache, plain] = [new RowCache(store as never, bytesMax), new Map<string, Uint8Array>()] // it uses no more
  const load = (id: string): Row => (plain.has(id) ? new Row(plain.get(id) ?? Buffer.of()) : Row.NONE)
  return { writer: WriterId(ReplicaId(name), "a"), cache, plain, load }
}

function changed(row: Row, { does, name }: Step, writer: WriterId, theirs: Row): Row {
  if (does === "join")
    return theirs === Row.NONE ? row : (row.joined(theirs.updateSince(row.version)) ?? Row.NONE)
  const change = does === "add" ? { clears: false, value: 1n } : { clears: true, value: undefined }
  const operations = encodeChanges([[nodeName(NodeKind.Counter, toByteString(name, "name")), change]])
  return row.withChange({ writer, wallMs: 0, stable: 0, operations })
}

it("keeps each cached row equal to a newly loaded one, whether owners exchange deltas or rows", async () => {
  const history = fc.array(step, { maxLength: 20, size: "max" })
  const law = fc.property(history, fc.constantFrom(0, 40_000, 1e7), (steps, bytesMax) => {
    const [first, second] = [ownerOf("r0", bytesMax), ownerOf("r1", bytesMax)]
    for (const [position, one] of steps.entries()) {
      const [{ writer, cache, plain, load }, other] = one.isFirst ? [first, second] : [second, first]
      const { id, does } = one
      if (does === "flush" || does === "clear") cache[does]()
      else {
        cache.set(id, changed(cache.get(id), one, writer, other.cache.get(id)), position)
        const row = changed(load(id), one, writer, other.load(id))
        if (row !== Row.NONE) plain.set(id, row.bytes)
      }
      const [cached, loaded] = [cache.get(id), load(id)]
      expect(cached.state.encode().equals(loaded.state.encode())).toBe(true)
      expect(cached.hasVersionOf(loaded.head)).toBe(true)
    }
  })
  await fc.assert(law, { numRuns: runs(5000) })
})
