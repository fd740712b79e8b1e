import type { Coding, ReplicationMode, RestoreRules } from "@lockstep/replication"

/** One partition's state: a `Partition` record, followed by a `Bucket` record for each non-empty bucket. */
export type SnapshotRecord =
  /** `header` is a checkpoint header in the format of the group's mode. It is empty if there is no state. */
  | { readonly _tag: "Partition"; readonly partition: number; readonly header: Uint8Array }
  | { readonly _tag: "Bucket"; readonly index: number; readonly bytes: Uint8Array }

/** The state of a partition could not be read from its replicas. The message gives the reason. */
export class SnapshotFailed extends Error {
  override readonly name = "SnapshotFailed"
}

/** Returns the erasure code of the mode's checkpoints, or undefined if replicas store whole copies. */
export function codingOf({ storage, rules }: ReplicationMode): Coding | undefined {
  return storage === "shards" ? (rules["checkpoints"] as Coding) : undefined // the option that selects shards
}

/** Throws TypeError for a mode that has no backups. */
export function restoreRulesOf({ restore, kind }: ReplicationMode): RestoreRules {
  if (restore === undefined) throw new TypeError(`The mode ${kind} does not support backups.`)
  return restore
}
