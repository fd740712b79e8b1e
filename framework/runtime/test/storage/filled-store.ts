import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { bucketDigest, bucketOf, digest, GroupName, Partition, ReplicaId, StateTree } from "@lockstep/core"
import type { CheckpointChanges, StagedBucket, StagedCheckpoint } from "@lockstep/replication"
import { onTestFinished } from "vitest"

export type Rows = ReadonlyMap<string, Uint8Array>

export const PLACE = {
  group: GroupName("g"),
  replica: ReplicaId("r0"),
  partition: Partition(0),
  logId: "log",
  storage: "copies",
} as const

/** Returns a folder that is deleted after the test. */
export function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-store-"))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  return folder
}

export function rowsOf(count: number, bytes: number, text: string): Rows {
  return new Map(Array.from({ length: count }, (_, i) => [`row ${i}`, Buffer.alloc(bytes, `${text} ${i} `)]))
}

/** Returns the checkpoint that turns `before` into `rows`. Its header is its root digest. */
export function checkpointOf(seq: number, rows: Rows, before: Rows = new Map()): CheckpointChanges {
  const tree = new StateTree()
  const changed = new Map([...before.keys(), ...rows.keys()].map((id) => [id, rows.get(id)]))
  for (const [id, bytes] of rows) tree.set(id, bytes)
  const [digests, header] = [tree.bucketDigests(), Buffer.from(tree.root())]
  const indexes = new Set(changed.keys().map((id) => bucketOf(id)))
  const buckets = new Map(digests.entries().filter(([index]) => indexes.has(index)))
  return { seq, header, state: digest(header), rows: changed, buckets }
}

/** Returns what a download of these rows stages, and then installs. */
export function downloadOf(
  seq: number,
  rows: Rows,
): { readonly staged: ReadonlyArray<StagedBucket>; readonly checkpoint: StagedCheckpoint } {
  const staged = Array.from(Map.groupBy(rows, ([id]) => bucketOf(id)).values(), (some) => new Map(some))
  return {
    staged: staged.map((some) => ({ digest: bucketDigest(some), rows: some })),
    checkpoint: checkpointOf(seq, rows),
  }
}

/** Returns the root digest of these rows, as the header of `checkpointOf` has it. */
export function rootOf(rows: Iterable<readonly [string, Uint8Array]> = []): string {
  const tree = new StateTree()
  for (const [id, bytes] of rows) tree.set(id, bytes)
  return tree.root()
}
