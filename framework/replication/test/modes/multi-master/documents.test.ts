import { ReplicaId } from "@lockstep/core"
import { expect, it } from "vitest"
import { encodeChanges } from "../../../src/crdt/change.ts"
import { Document } from "../../../src/crdt/document.ts"
import { Kind } from "../../../src/crdt/kind.ts"
import { placeName } from "../../../src/crdt/places.ts"
import { textOf } from "../../../src/crdt/text.ts"
import { VersionVector, Writer } from "../../../src/crdt/version.ts"
import { Documents } from "../../../src/modes/multi-master/documents.ts"

const writer = Writer(ReplicaId("r0"), "a")
const ONE = encodeChanges([[placeName(Kind.Counter, textOf("n", "name")), { clears: false, value: 1n }]])

function add(document: Document, seq: number, operations = ONE): void {
  document.apply(operations, {
    dot: { writer, seq },
    stamp: { ms: 0, count: 0, writer },
    after: new VersionVector(),
  })
}

it.each([0, 3000, 10_000, 1e6])(
  "a cache of %i bytes loses no change, and takes none from an execution",
  (bytesMax) => {
    const rows = new Map<string, Uint8Array>()
    const documents = new Documents(
      { read: (id) => rows.get(id), write: (id, row) => void rows.set(id, row) },
      bytesMax,
    )
    const model = new Map<string, Document>()
    for (let seq = 1; seq <= 500; seq++) {
      const id = String((seq * seq) % 41)
      const expected = model.get(id) ?? Document.empty()
      model.set(id, expected)
      add(expected, seq)
      documents.change(id, ONE.length, (document) => add(document, seq))
      const { row, decoded } = documents.lend({ type: "T", key: id, id })
      expect(row).toEqual(expected.encode())
      if (decoded instanceof Document) add(decoded, seq + 1)
    }
    documents.flush()
    for (const [id, expected] of model) expect(rows.get(id)).toEqual(expected.encode())
  },
)

it("writes a large document only after changes in proportion to its size", () => {
  let writes = 0
  const documents = new Documents({ read: () => undefined, write: () => void writes++ }, 1e8)
  const value = textOf("x".repeat(5e6), "value")
  const large = encodeChanges([[placeName(Kind.MultiValue, textOf("m", "name")), { clears: false, value }]])
  documents.change("a", large.length, (document) => add(document, 1, large))
  let seq = 1
  do documents.change("a", ONE.length, (document) => add(document, ++seq))
  while (!documents.isWorthCheckpoint)
  expect(writes).toBe(1)
  expect(seq).toBeGreaterThan(10_000)
})
