import {
  bucketDigest,
  bucketOf,
  type Digest,
  initialRoster,
  Malformed,
  ReplicaId,
  rootDigestOf,
  STATE_TREE_BUCKET_COUNT,
} from "@lockstep/core"
import { describe, expect, it } from "vitest"
import type { TransferRequest } from "../../src/protocol/checkpoint.ts"
import { mendBucket } from "../../src/storage/bucket-repair.ts"
import { type RepairableCheckpoints, Scrubber, type ScrubberOutput } from "../../src/storage/scrubber.ts"

const NAMES = ["r0", "r1", "r2"].map(ReplicaId)
const INDEX = bucketOf("row 0")
/** These ids share one bucket. */
const [A = "", B = "", C = ""] = Iterator.from({ [Symbol.iterator]: numbers })
  .map((i) => `row ${i}`)
  .filter((id) => bucketOf(id) === INDEX)
  .take(3)
const REST_MS = 1000
const PIECES: TransferRequest = { _tag: "Pieces", seq: 1, wanted: [{ index: INDEX, part: 0 }] }

function* numbers(): Generator<number> {
  for (let i = 0; ; i++) yield i
}

function rowsOf(texts: Readonly<Record<string, string>>): Map<string, Uint8Array> {
  return new Map(Object.entries(texts).map(([id, text]) => [id, Buffer.from(text)]))
}

/** One checkpoint at position 1, whose header is its root digest. All of its rows are in one bucket. */
class Store implements RepairableCheckpoints {
  rows: ReadonlyMap<string, Uint8Array>
  isBroken = false
  reads = 0
  readonly digests = Array<Digest>(STATE_TREE_BUCKET_COUNT).fill(bucketDigest(new Map()))
  readonly #header: Uint8Array

  constructor(rows: ReadonlyMap<string, Uint8Array>) {
    this.rows = rows
    this.digests[INDEX] = bucketDigest(rows)
    this.#header = Buffer.from(rootDigestOf(this.digests))
  }

  newestSeq(): number {
    if (this.isBroken) throw new Malformed("the store is broken")
    return 1
  }

  manifest(seq: number) {
    return seq === 1 ? { header: this.#header, buckets: this.digests } : undefined
  }

  digest(_: number, index: number): Digest {
    return itemOf(this.digests, index)
  }

  bucket(_: number, index: number): ReadonlyMap<string, Uint8Array> {
    this.reads++
    return index === INDEX ? this.rows : new Map()
  }

  repair(
    _: number,
    index: number,
    { digest, rows }: Parameters<RepairableCheckpoints["repair"]>[2],
  ): boolean {
    this.digests[index] = digest
    if (index === INDEX) this.rows = rows
    return true
  }
}

/** Only r0 ticks. The replicas in `down` answer nothing. */
function groupOf(states: ReadonlyArray<Readonly<Record<string, string>>>, bytesPerSecond = 2 ** 30) {
  const [stores, down, seen] = [
    states.map((texts) => new Store(rowsOf(texts))),
    new Set<ReplicaId>(),
    new Array<string>(),
  ]
  const scrubbers = stores.map(
    (store, i) =>
      new Scrubber({
        replica: itemOf(NAMES, i),
        store,
        status: () => ({ caughtUp: true, roster: initialRoster(NAMES) }),
        rootOf: (header) => Buffer.from(header).toString() as Digest,
        bytesPerSecond: () => bytesPerSecond,
        restMs: REST_MS,
      }),
  )
  const [store, scrubber] = [itemOf(stores, 0), itemOf(scrubbers, 0)]
  const carryOut = (outputs: ReadonlyArray<ScrubberOutput>): void => {
    for (const output of outputs)
      if (output._tag !== "Request") seen.push(output._tag)
      else if (!down.has(output.to))
        for (const reply of scrubbers[NAMES.indexOf(output.to)]?.serve(output.request) ?? [])
          carryOut(scrubber.handleReply(output.to, reply))
  }
  let nowMs = 0
  const run = (ms: number): void => {
    for (const untilMs = nowMs + ms; nowMs < untilMs;) carryOut(scrubber.tick((nowMs += 100)))
  }
  return { store, stores, scrubber, down, seen, run }
}

const RIGHT = { [A]: "a", [B]: "b" }

describe("a scrubber", () => {
  it("reports nothing on an intact disk, and reads no faster than its rate", () => {
    const { store, seen, run } = groupOf([RIGHT], 100 * 512)
    run(REST_MS)
    expect(store.reads).toBe(0)
    run(10_000)
    expect(store.reads).toBeGreaterThan(1000)
    expect(store.reads).toBeLessThan(1110)
    expect(seen).toEqual([])
  })

  it("finds a damaged row, and takes the repair only from a peer that has it right", () => {
    const { store, down, seen, run } = groupOf([RIGHT, { [A]: "a lie", [B]: "b" }, RIGHT])
    store.rows = rowsOf({ ...RIGHT, [A]: "A" })
    down.add(ReplicaId("r2"))
    run(2000)
    expect([seen[0], seen.includes("Repaired"), store.rows.get(A)]).toEqual([
      "Damaged",
      false,
      Buffer.from("A"),
    ])
    down.clear()
    run(2000)
    expect([seen.filter((tag) => tag !== "Checkpoint"), store.rows]).toEqual([
      ["Damaged", "Repaired"],
      rowsOf(RIGHT),
    ])
  })

  it("serves no damaged bucket, and repairs it without waiting for a pass", () => {
    const { store, scrubber, run } = groupOf([RIGHT, RIGHT, RIGHT])
    store.rows = rowsOf({ ...RIGHT, [A]: "A" })
    expect(scrubber.serve(PIECES)).toEqual([])
    run(100)
    expect(scrubber.serve(PIECES).map(({ _tag }) => _tag)).toEqual(["Piece", "Paused"])
  })

  it("recomputes a damaged digest without a peer", () => {
    const { store, seen, run } = groupOf([RIGHT])
    store.digests[INDEX] = "damaged" as Digest
    run(2000)
    expect([seen, store.digests[INDEX]]).toEqual([["Damaged", "Repaired"], bucketDigest(rowsOf(RIGHT))])
  })

  it("gives up a broken store only once a peer with a sound one answers", () => {
    const { stores, scrubber, down, run } = groupOf([RIGHT, RIGHT, RIGHT])
    for (const store of stores.slice(0, 2)) store.isBroken = true
    down.add(ReplicaId("r2"))
    run(5000)
    expect(scrubber.fatalDamage).toBeUndefined()
    down.clear()
    run(1000)
    expect(scrubber.fatalDamage).toBe("the store is broken")
  })
})

describe("a bucket is mended", () => {
  const bucket = { index: INDEX, digest: bucketDigest(rowsOf(RIGHT)) }

  it.each([
    ["from a later checkpoint", { [A]: "A", [B]: "b" }, { [A]: "a", [B]: "later", [C]: "new" }],
    ["if an id is damaged", { "another id": "a", [B]: "b" }, { [A]: "a", [B]: "later" }],
    ["from a peer that has more actors", { [A]: "A", [B]: "B" }, { ...RIGHT, [C]: "c" }],
    ["from a peer whose other row is damaged", { [A]: "A", [B]: "b" }, { [A]: "a", [B]: "B" }],
  ])("%s", (_, own, theirs) => {
    expect(mendBucket(bucket, { own: rowsOf(own), theirs: rowsOf(theirs) })).toEqual(rowsOf(RIGHT))
  })
})

function itemOf<Item>(items: ReadonlyArray<Item>, index: number): Item {
  const item = items[index]
  if (item === undefined) throw new Error(`there is no item ${index}`)
  return item
}
