import type { UncaughtError } from "@lockstep/actor"
import type { Canonical, Digest, ReplicaId, Roster } from "@lockstep/core"
import type { ReplicaRole } from "./status.ts"
import type { PrimaryNotice, TermBegun } from "./term.ts"

/** What a replica tells operators. Nothing follows from it for the shell. */
export type ReplicaEvent =
  /** The log has stated another roster. */
  | ({ readonly event: "membership"; readonly role: ReplicaRole } & Roster)
  /** The log states another build, which executes from here on. */
  | ({ readonly event: "build" } & BuildReport)
  /** It executes nothing, because the log says that another build does, and tells why. It goes on saying what it knows. */
  | { readonly event: "waits"; readonly detail: string }
  /** A command threw what no caller expects. */
  | ({ readonly event: "actor-threw" } & UncaughtError)
  /** Who is the primary, and what that means, is another from here on. */
  | ({ readonly event: "term" } & TermBegun)
  | PrimaryNotice
  /** An assignment no longer counts, because another replica has made a later one without having seen it. The replica that made it says so. */
  | ({ readonly event: "overwritten" } & OverwrittenValue)
  /** A replica writes in the future: that is not taken before its time. */
  | { readonly event: "clock-ahead"; readonly replica: ReplicaId; readonly aheadMs: number }

/** What an assignment has lost against another one. */
export interface OverwrittenValue {
  readonly type: string
  readonly key: string
  readonly field: string
  /** What is gone. */
  readonly value: Canonical
  /** Who wrote what counts instead. */
  readonly by: ReplicaId
}

/** What becomes of a group's log with another build. */
export interface BuildReport {
  /** Its digest. */
  readonly build: Digest
  /** The entry after which it executes. */
  readonly since: number
  /** In what it differs from the one before, in words; nothing of the first one. */
  readonly differences: ReadonlyArray<string>
}
