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
  /** Position of that roster's entry in the log, if known. */
  readonly rosterSince?: number | undefined
}

export type LogOutput =
  /** Append these bytes to the log as this replica. Best effort: they may be duplicated or lost. */
  | { readonly _tag: "Attest"; readonly bytes: Uint8Array }
  /** Append a waiver to the log as an operator. It gives up the results that too few replicas can certify. */
  | { readonly _tag: "Waive"; readonly bytes: Uint8Array }
  /**
   * The log may be truncated below this position, because enough replicas have persisted a checkpoint there.
   */
  | { readonly _tag: "Truncatable"; readonly below: number }
  /**
   * Attach to the log again at `status.from`. With a `complaint` about this server's log, use another server.
   */
  | { readonly _tag: "Reattach"; readonly complaint?: HaltReport }
  /** The probation is over: f+1 other replicas attest this replica's state, so it votes again. */
  | { readonly _tag: "Trusted" }
