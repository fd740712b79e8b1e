import { rootDigestOf, SessionTable } from "@lockstep/core"
import { CrdtDocument } from "../../crdt/document.ts"
import type { VersionVector } from "../../crdt/version.ts"
import type { BucketRows, RestoreRules } from "../../protocol/restore.ts"
import { isActorRowId, parseSessionRowId, sessionRowId } from "../../storage/row.ts"
import { CausalHistory } from "./causal-history.ts"
import { decodeSnapshot, prepareCheckpointHeader, type Snapshot } from "./snapshot.ts"

/**
 * Every restored replica starts with the merged state of all sites, and without a writer id. It therefore
 * takes a new id, and cannot reuse the number of a record that was made after the backup.
 */
export const MULTI_MASTER_RESTORE: RestoreRules = {
  read: decodeSnapshot,
  merge(headers) {
    const seen = new CausalHistory()
    const snapshots = headers.map(decodeSnapshot)
    const steps = snapshots.map((snapshot) => {
      const ours = seen.vector.copy()
      seen.merge(snapshot.seen)
      return { ours, theirs: snapshot.seen.vector }
    })
    const ms = Math.max(...snapshots.map((snapshot) => snapshot.ms))
    return { header: sealOf({ seen, ms })(rootDigestOf([])), bucket: (copies) => mergeBucket(copies, steps) }
  },
  seed: (header) => ({ position: 1, seal: sealOf(decodeSnapshot(header)) }),
}

function sealOf({ seen, ms }: Pick<Snapshot, "seen" | "ms">): ReturnType<typeof prepareCheckpointHeader> {
  return prepareCheckpointHeader({ position: 1, seen, before: seen.vector, writer: undefined, ms })
}

/** Merges the copies in order, as a replica merges a peer's checkpoint. `ours` covers the earlier copies. */
function mergeBucket(
  copies: ReadonlyArray<BucketRows>,
  steps: ReadonlyArray<{ readonly ours: VersionVector; readonly theirs: VersionVector }>,
): BucketRows {
  const rows = new Map<string, Uint8Array>()
  const sessions = new SessionTable()
  sessions.trackChanges()
  for (const [index, { ours, theirs }] of steps.entries())
    for (const [id, bytes] of copies[index] ?? []) {
      const known = rows.get(id)
      if (!isActorRowId(id)) sessions.join(parseSessionRowId(id), bytes)
      else if (known === undefined) rows.set(id, bytes)
      else if (Buffer.compare(known, bytes) !== 0) {
        const document = CrdtDocument.decode(known)
        document.merge(CrdtDocument.decode(bytes), ours, theirs)
        rows.set(id, document.encode())
      }
    }
  for (const [session, bytes] of sessions.takeChanges())
    if (bytes !== undefined) rows.set(sessionRowId(session), bytes)
  return rows
}
