import type { ExecutionResult, ExecutionRequest } from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"

// Inputs and outputs for modes in which one replica executes a command and sends the result to the others.

export type ExecutionInput =
  /** The result of the commands that an `Execute` output asked the I/O layer to run. */
  | { readonly _tag: "Executed"; readonly executed: ExecutionResult }
  /** An operator asks the primary to hand over to the replica `to`, once that replica has caught up. */
  | { readonly _tag: "HandOver"; readonly to: ReplicaId }

export type ExecutionOutput =
  /** Execute these commands on this replica only, then report `Executed`. */
  { readonly _tag: "Execute"; readonly execution: ExecutionRequest }
