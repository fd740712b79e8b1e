import { mkdtempDisposableSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { digest, GroupName, Partition, ReplicaId } from "@lockstep/core"
import { expect, it } from "vitest"
import { CheckpointStore } from "../../src/storage/store.ts"

const ROWS = 100_000

// A storm of messages changes 600,000 rows between two checkpoints.
it("takes little heap for each row while it writes a checkpoint", () => {
  using folder = mkdtempDisposableSync(join(tmpdir(), "lockstep-store-"))
  const of = { group: GroupName("g"), replica: ReplicaId("r0"), partition: Partition(0), logId: "log" }
  const store = new CheckpointStore(folder.path, of)
  const rows = new Map(Array.from({ length: ROWS }, (_, i) => [String(i), undefined]))
  const changes = { seq: 1, header: Buffer.from("header"), state: digest(""), rows, buckets: new Map() }
  const before = liveBytes()
  let [peak, steps] = [before, 0]
  for (const _ of store.writing(changes)) if (++steps % 250 === 0) peak = Math.max(peak, liveBytes())
  store.close()
  expect(steps).toBeGreaterThan(1000)
  expect((peak - before) / ROWS).toBeLessThan(50)
})

function liveBytes(): number {
  setFlagsFromString("--expose-gc")
  runInNewContext("gc()")
  return process.memoryUsage().heapUsed
}
