import type { Entry, Roster } from "@lockstep/core"
import type { HaltReport } from "./halt.ts"

// What a replica has to do with the ordered log: it reads entries, and attests in its own.

export type LogInput =
  | Attached
  /** Entries in the order of the log, from `status.from` on. */
  | { readonly _tag: "Entries"; readonly entries: ReadonlyArray<Entry> }

/** The log is connected (again), and holds these positions, as far as the server knows just now. */
export interface Attached {
  readonly _tag: "Attached"
  readonly logId: string
  readonly firstSeq: number
  readonly lastSeq: number
  /** The current roster, as it is written beside the log. Only a replica that cannot read the log's beginning needs it. */
  readonly roster?: Roster
  /** Where in the log that was stated, if that is known. */
  readonly rosterSince?: number | undefined
}

export type LogOutput =
  /** To the log, in this replica's name: at least once, or never. */
  | { readonly _tag: "Attest"; readonly bytes: Uint8Array }
  /** In an operator's name, to the log: what too few replicas can vouch for is given up. */
  | { readonly _tag: "Waive"; readonly bytes: Uint8Array }
  /** So many replicas hold a checkpoint at this position on their disks that the log is not needed below it. */
  | { readonly _tag: "Truncatable"; readonly below: number }
  /** Attach to the log again, at `status.from`; through another server, where this one's log is complained of. */
  | { readonly _tag: "Reattach"; readonly complaint?: HaltReport }
  /** f+1 others attest what a replica on probation computes: from now on it speaks again. */
  | { readonly _tag: "Trusted" }
