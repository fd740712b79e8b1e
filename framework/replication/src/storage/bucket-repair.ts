import { bucketOf, type Digest, StateTree } from "@lockstep/core"
import type { BucketRows } from "../protocol/restore.ts"

/**
 * Returns rows that have a bucket's digest, from a damaged copy and a peer's copy, or undefined if it finds none.
 * Replicas with a journal take their checkpoints at different positions, and leaderless ones hold different actors.
 * The peer's copy may therefore differ in other rows too, so each of its rows is also tried alone.
 */
export function mendBucket(
  { index, digest }: { readonly index: number; readonly digest: Digest },
  { own, theirs }: { readonly own: BucketRows; readonly theirs: BucketRows },
): BucketRows | undefined {
  const fits = (tree: StateTree): boolean => tree.bucketDigests()[index] === digest
  const kept = new Map(own.entries().filter(([id]) => bucketOf(id) === index)) // a damaged id hashes elsewhere
  const overwritten = new Map(kept.entries().map(([id, bytes]) => [id, theirs.get(id) ?? bytes]))
  const whole = [theirs, overwritten, kept].find((rows) => fits(treeOf(rows)))
  if (whole !== undefined) return whole
  const tree = treeOf(kept)
  for (const [id, bytes] of theirs) {
    if (!tree.set(id, bytes)) continue
    if (fits(tree)) return kept.set(id, bytes)
    const before = kept.get(id)
    if (before === undefined) tree.delete(id)
    else tree.set(id, before)
  }
  return undefined
}

export function haveSameRows(a: BucketRows, b: BucketRows): boolean {
  const isInB = ([id, bytes]: readonly [string, Uint8Array]): boolean => {
    const other = b.get(id)
    return other !== undefined && Buffer.compare(bytes, other) === 0
  }
  return a.size === b.size && a.entries().every(isInB)
}

function treeOf(rows: BucketRows): StateTree {
  const tree = new StateTree()
  for (const [id, bytes] of rows) tree.set(id, bytes)
  return tree
}
