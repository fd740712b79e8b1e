import type { Mode } from "@lockstep/core"
import type { StandardSchemaV1 } from "@standard-schema/spec"
import type { ParameterRole } from "./context-parameter.ts"
import type { Migration } from "./migration.ts"

/** A class whose instances can be actors: it is constructed without arguments. */
export type ActorClass<Instance extends object = object> = new () => Instance

/** All that the framework knows of a class, read from its decorators once, checked and frozen. */
export interface ActorDefinition {
  readonly type: string
  readonly version: number
  readonly mode: Mode
  readonly actorClass: ActorClass
  readonly onError: "keep" | "rollback"
  readonly idempotencyKeys: "per-caller" | "shared"
  /** False if the class uses an option that `LEGACY_SEMANTICS` lacks: it then never runs under those rules. */
  readonly mayBeLegacy: boolean
  /** By the version that each begins with, in their order: one for each version from the oldest that can be read. */
  readonly migrations: ReadonlyMap<number, Migration>
  readonly members: ReadonlyMap<string, Member>
  /** Methods without a decorator: the members call them, and callers cannot. */
  readonly helpers: ReadonlySet<string>
}

/** A command or a query. */
export interface Member {
  readonly name: string
  /** Its class and itself, for errors. */
  readonly target: string
  readonly kind: "command" | "query"
  /** It may wait for somebody else, as far as that can be seen. */
  readonly isAsynchronous: boolean
  readonly args: ReadonlyArray<StandardSchemaV1> | undefined
  readonly returns: StandardSchemaV1 | undefined
  /** The callers that may call it; undefined: all. */
  readonly allow: ReadonlySet<string> | undefined
  /** The role of the parameter after those with schemas or, without schemas, of the last one. */
  readonly lastParameter: ParameterRole
  /** Declared parameters, the context included. */
  readonly parameters: number
  /** Arguments that a call of it has in the log, at least: without the context, where it may take one. */
  readonly argumentsMin: number
  /** What `typeof` says of each parameter that is a primitive, as far as the compiler emitted types. A hint, never the contract. */
  readonly hints: ReadonlyArray<string | undefined>
  readonly implementation: (this: object, ...args: Array<unknown>) => unknown
}
