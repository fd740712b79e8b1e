import type { Mode, Unsupported } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"

/**
 * How actors are kept where several replicas write without asking each other: what commands did to one is told as operations, which others join with theirs, and
 * not as its new row.
 */
export interface ConvergingState {
  /** The actor of this row, which may be `decoded` already; a new one, where it has none. `writer`: see `Execution`. Throws WrongBuild for a row that this build cannot read. */
  wake(definition: ActorDefinition, row: Uint8Array | object | undefined, writer?: string): object
  /** A call has ended: records what it changed in place in the values that it read. */
  endCall?(actor: object, kind: "command" | "query"): void
  /** What was done to it since it woke, in canonical bytes; undefined: nothing. Or why that cannot be told. */
  changesOf(actor: object): Uint8Array | Unsupported | undefined
  /** Sets a savepoint. The returned function undoes later changes, and returns a row for `wake` to go on with. */
  savepoint(actor: object): (() => object) | Unsupported
  /** Throws DefinitionError for a class with fields that cannot be kept in this way. */
  checkFields(definition: ActorDefinition): void
  /** What stored actors rely on in a field with this initial value. A later build must describe it alike. */
  describeField?(initial: unknown): { readonly type: string; readonly default?: string }
  /** Throws WrongBuild if these stored actors show that a field of the class was renamed or retyped. */
  checkStored?(definition: ActorDefinition, rows: Iterable<Uint8Array>): void
}

/** That of a mode which has one. */
export function convergingStateOf(mode: Mode): ConvergingState | undefined {
  return "state" in mode ? (mode.state as ConvergingState | undefined) : undefined // what modes call so
}
