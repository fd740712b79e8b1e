import type { Entry, Roster } from "@lockstep/core"
import type { HaltReport } from "./halt.ts"

// Inputs and outputs for the ordered log, which a replica reads and appends attestations to.

export type LogInput =
  | LogAttached
  /** Entries in log order, starting at `status.from`. */
  | { readonly _tag: "Entries"; readonly entries: ReadonlyArray<Entry> }

/**
 * The shell has connected or reconnected to the log. The positions are the server's current view, which may
 * be stale.
 */
export interface LogAttached {
  readonly _tag: "Attached"
  readonly logId: string
  readonly firstSeq: number
  readonly lastSeq: number
  /**
   * The current roster, from the stream's metadata. Needed only by a replica that cannot read the log from
   * its start.
   */
  readonly roster?: Roster
  /** Log position of the entry that introduced `roster`, if known. */
  readonly rosterSince?: number | undefined
}

export type LogOutput =
  /** Append these bytes to the log as this replica. Best effort: they may be duplicated or lost. */
  | { readonly _tag: "Attest"; readonly bytes: Uint8Array }
  /**
   * Append a waiver to the log, using the operator's identity. A waiver lets a new build take over although
   * too few replicas have checkpointed the last results of the old build.
   */
  | { readonly _tag: "Waive"; readonly bytes: Uint8Array }
  /**
   * The log may be truncated below this position, because enough replicas have persisted a checkpoint there.
   */
  | { readonly _tag: "Truncatable"; readonly below: number }
  /**
   * Reconnect to the log and resume reading at `status.from`. If `complaint` is set, the current server
   * delivered an inconsistent log, so connect to another server.
   */
  | { readonly _tag: "Reattach"; readonly complaint?: HaltReport }
  /** The probation is over: f+1 other replicas attest this replica's state, so it votes again. */
  | { readonly _tag: "Trusted" }
