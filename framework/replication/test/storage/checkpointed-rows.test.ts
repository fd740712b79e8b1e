import { actorRowId } from "@lockstep/actor"
import { expect, it } from "vitest"
import type { ReplicaOptions } from "../../src/protocol/mode.ts"
import { CheckpointedRows } from "../../src/storage/checkpointed-rows.ts"

const IDS = Array.from({ length: 5000 }, (_, i) => actorRowId("Counter", `k${i}`))
const [LAST = ""] = IDS.toReversed()
const rowOf = (value: number) => Uint8Array.of(1, value)

it("releases the rows of a large checkpoint in steps, and keeps the changes between them", () => {
  const stored = new Map<string, Uint8Array | undefined>()
  const shelf = { read: (id: string) => stored.get(id), rows: () => [] }
  const rows = new CheckpointedRows({ shelf } as unknown as ReplicaOptions)
  const extent = { position: 1, log: 0 }
  const runSteps = (): number => {
    let steps = 0
    for (; rows.needsContinue(); steps++) {
      rows.proceed(1)
      for (const [id, bytes] of rows.complete()?.rows ?? []) stored.set(id, bytes)
    }
    return steps
  }
  for (const id of IDS) rows.change(id, rowOf(1), 1)
  rows.begin(extent, () => Buffer.of())
  runSteps()

  rows.persisted(1)
  rows.change(LAST, rowOf(2), 1)
  rows.wantsCheckpoint = true
  expect(rows.isDue(extent)).toBe(false)
  expect(runSteps()).toBe(2)

  expect(rows.isDue(extent)).toBe(true)
  expect(Array.from(rows.all(), ([id]) => id)).toEqual([LAST])
  expect(IDS.map((id) => rows.get(id)?.[1])).toEqual(IDS.map((id) => (id === LAST ? 2 : 1)))
})

it("caches no stored tombstone, and forgets the cached row of a deleted actor", () => {
  const [stored, reads] = [new Map<string, Uint8Array | undefined>(), Array<string>()]
  const shelf = { read: (id: string) => (reads.push(id), stored.get(id)), rows: () => [] }
  const rows = new CheckpointedRows({ shelf } as unknown as ReplicaOptions)
  const store = (position: number, values: ReadonlyArray<Uint8Array | undefined>): void => {
    for (const [i, id] of IDS.slice(0, 3).entries()) rows.change(id, values[i], position)
    rows.begin({ position, log: 0 }, () => Buffer.of())
    while (rows.needsContinue()) {
      rows.proceed(position)
      for (const [id, bytes] of rows.complete()?.rows ?? []) stored.set(id, bytes)
    }
    for (const [id, bytes] of rows.complete()?.rows ?? []) stored.set(id, bytes)
    rows.persisted(position)
  }
  const tombstone = Buffer.from("\u0000\u0001\u0014the actor is deleted\u0005", "latin1")
  store(1, [rowOf(1), rowOf(1), rowOf(1)])
  store(2, [rowOf(2), tombstone, undefined])
  expect(IDS.slice(0, 3).map((id) => rows.get(id)?.at(-1))).toEqual([2, 5, undefined])
  expect(reads).toEqual([IDS[1]])
})
