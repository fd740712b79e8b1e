import type { Mode, Unsupported } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"

/**
 * Connects the executor to actor state in modes where replicas accept writes concurrently. Changes are
 * extracted as CRDT operations that other replicas merge, rather than as a new row.
 */
export interface CrdtAdapter {
  /**
   * Returns the actor for `row`, which may be encoded or already decoded, or a new actor if `row` is
   * undefined. For `writer`, see `ExecutionRequest`. Throws WrongBuild if this build cannot read the row.
   */
  activate(definition: ActorDefinition, row: Uint8Array | object | undefined, writer?: string): object
  /** Called after each call, to record in-place changes to the values that the call read. */
  endCall?(actor: object, kind: "command" | "query"): void
  /**
   * Returns the encoded operations on the actor since activation, undefined if there are none, or
   * `Unsupported` if they cannot be encoded.
   */
  changesOf(actor: object): Uint8Array | Unsupported | undefined
  /** Sets a savepoint. The returned function undoes later changes and returns a row to pass to `activate`. */
  savepoint(actor: object): (() => object) | Unsupported
  /** Throws DefinitionError if the class has a field that this mode cannot replicate. */
  checkFields(definition: ActorDefinition): void
  /**
   * Describes the stored type and default of a field with this initial value. Later builds must give the same
   * description.
   */
  describeField?(initial: unknown): { readonly type: string; readonly default?: string }
  /** Throws WrongBuild if these stored actors show that a field of the class was renamed or retyped. */
  checkStored?(definition: ActorDefinition, rows: Iterable<Uint8Array>): void
}

/** Returns the mode's CRDT adapter, or undefined if the mode stores plain rows. */
export function crdtAdapterOf(mode: Mode): CrdtAdapter | undefined {
  return "state" in mode ? (mode.state as CrdtAdapter | undefined) : undefined // modes keep their adapter in `state`
}
