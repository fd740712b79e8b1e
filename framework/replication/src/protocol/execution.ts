import type { Executed, Execution } from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"

// Where one replica executes a command, and the others are given what it came to.

export type ExecutionInput =
  /** What an `Execute` came to. */
  | { readonly _tag: "Executed"; readonly executed: Executed }
  /** An operator asks the primary to make this replica the primary in its place, once that one has everything. */
  | { readonly _tag: "HandOver"; readonly to: ReplicaId }

export type ExecutionOutput =
  /** Run these commands here, and only here; then say what they came to. */
  { readonly _tag: "Execute"; readonly execution: Execution }
