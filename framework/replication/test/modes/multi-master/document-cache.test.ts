import { ReplicaId } from "@lockstep/core"
import { expect, it } from "vitest"
import { encodeChanges } from "../../../src/crdt/change.ts"
import { CrdtDocument } from "../../../src/crdt/document.ts"
import { NodeKind } from "../../../src/crdt/node-kind.ts"
import { nodeName } from "../../../src/crdt/map-node.ts"
import { toByteString } from "../../../src/crdt/byte-string.ts"
import { VersionVector, WriterId } from "../../../src/crdt/version.ts"
import { DocumentCache } from "../../../src/modes/multi-master/document-cache.ts"

const writer = WriterId(ReplicaId("r0"), "a")
const ONE = encodeChanges([
  [nodeName(NodeKind.Counter, toByteString("n", "name")), { clears: false, value: 1n }],
])

function add(document: CrdtDocument, seq: number, operations = ONE): void {
  document.apply(operations, {
    dot: { writer, seq },
    stamp: { ms: 0, count: 0, writer },
    after: new VersionVector(),
  })
}

it.each([0, 3000, 10_000, 1e6])(
  "a cache of %i bytes loses no change, and is unaffected by changes to an execution's copy",
  (bytesMax) => {
    const rows = new Map<string, Uint8Array>()
    const documents = new DocumentCache(
      { read: (id) => rows.get(id), write: (id, row) => void rows.set(id, row) },
      bytesMax,
    )
    const model = new Map<string, CrdtDocument>()
    for (let seq = 1; seq <= 500; seq++) {
      const id = String((seq * seq) % 41)
      const expected = model.get(id) ?? CrdtDocument.empty()
      model.set(id, expected)
      add(expected, seq)
      documents.change(id, ONE.length, (document) => add(document, seq))
      const { row, decoded } = documents.copyForExecution({ type: "T", key: id, id })
      expect(row).toEqual(expected.encode())
      if (decoded instanceof CrdtDocument) add(decoded, seq + 1)
    }
    documents.flush()
    for (const [id, expected] of model) expect(rows.get(id)).toEqual(expected.encode())
  },
)

it("writes a large document only after changes in proportion to its size", () => {
  let writes = 0
  const documents = new DocumentCache({ read: () => undefined, write: () => void writes++ }, 1e8)
  const value = toByteString("x".repeat(5e6), "value")
  const large = encodeChanges([
    [nodeName(NodeKind.MultiValue, toByteString("m", "name")), { clears: false, value }],
  ])
  documents.change("a", large.length, (document) => add(document, 1, large))
  let seq = 1
  do documents.change("a", ONE.length, (document) => add(document, ++seq))
  while (!documents.isWorthCheckpoint)
  expect(writes).toBe(1)
  expect(seq).toBeGreaterThan(10_000)
})
