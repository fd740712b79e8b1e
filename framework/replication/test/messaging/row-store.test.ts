import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { varint } from "@lockstep/core/codec"
import { expect, it } from "vitest"
import { RowStore } from "../../src/outbox/row-store.ts"

const ROWS = 100_000

it("takes little heap for each changed row that it hands to a checkpoint", () => {
  const store = new RowStore()
  const table = store.numbered("i", varint)
  for (let key = 0; key < ROWS; key++) table.load(String(key), Uint8Array.of(1, 0))
  const before = liveBytes()
  for (let key = 0; key < ROWS; key++) table.set(key, 7)
  const changes = store.takeChanges()
  expect((liveBytes() - before) / ROWS).toBeLessThan(100)
  expect([table.size, changes.length, changes[5]?.key]).toEqual([ROWS, ROWS, "i5"])
})

function liveBytes(): number {
  setFlagsFromString("--expose-gc")
  runInNewContext("gc()")
  return process.memoryUsage().heapUsed
}
