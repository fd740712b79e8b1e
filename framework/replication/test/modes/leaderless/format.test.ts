import { readFileSync } from "node:fs"
import { gunzipSync } from "node:zlib"
import { digest } from "@lockstep/core"
import { expect, it } from "vitest"
import { Quorums, Tallies } from "./harness.ts"

/** A replica's checkpoint and journal as written by release f919c28, in hex. */
const stored: {
  readonly seq: number
  readonly header: string
  readonly rows: ReadonlyArray<readonly [string, string]>
  readonly journal: ReadonlyArray<readonly [number, string]>
} = JSON.parse(gunzipSync(readFileSync(new URL("format-1.json.gz", import.meta.url))).toString())

const bytesOf = (hex: string) => Buffer.from(hex, "hex")

it("opens a format 1 disk and continues its journal with deltas", () => {
  const group = new Quorums(Tallies, { checkpointEveryBatches: 1000 })
  const restarted = () => {
    for (const name of group.names) group.restart(name)
    return ["small", "large", "late"].map((key) => group.asks("get", key))
  }
  for (const { disk } of group.nodes.values()) {
    const rows = new Map(stored.rows.map(([id, row]) => [id, bytesOf(row)]))
    const header = bytesOf(stored.header)
    disk.checkpoints.keep({ seq: stored.seq, header, state: digest(header), rows, buckets: new Map() })
    disk.journal = stored.journal.map(([position, record]) => ({ position, bytes: bytesOf(record) }))
  }
  expect(restarted()).toEqual([1, 108, 1])
  group.asks("remove", "large", "name1")
  expect(restarted()).toEqual([1, 106, 1])
})
