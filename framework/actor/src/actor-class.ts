import type { Mode } from "@lockstep/core"
import type { StandardSchemaV1 } from "@standard-schema/spec"
import type { ParameterRole } from "./context-parameter.ts"
import type { Migration } from "./migration.ts"

/** A class whose instances can be actors. Its constructor takes no arguments. */
export type ActorClass<Instance extends object = object> = new () => Instance

/** The validated, immutable description of an actor class, read once from its decorators. */
export interface ActorDefinition {
  readonly type: string
  readonly version: number
  readonly mode: Mode
  readonly actorClass: ActorClass
  readonly onError: "keep" | "rollback"
  readonly idempotencyKeys: "per-caller" | "shared"
  /**
   * False if the class uses an option added after `LEGACY_SEMANTICS_VERSION`. Such a class never runs under
   * the legacy rules.
   */
  readonly mayBeLegacy: boolean
  /** Migrations by source version, ascending and without gaps from the oldest readable version. */
  readonly migrations: ReadonlyMap<number, Migration>
  readonly members: ReadonlyMap<string, ActorMethod>
  /** Names of undecorated methods. Commands and queries may call them; clients may not. */
  readonly helpers: ReadonlySet<string>
}

/** A method decorated with `@Command()` or `@Query()`. */
export interface ActorMethod {
  readonly name: string
  /** `<actor type>/<method name>`, for error messages. */
  readonly target: string
  readonly kind: "command" | "query"
  /** True if the method is `async` or is declared to return a promise. */
  readonly isAsynchronous: boolean
  readonly args: ReadonlyArray<StandardSchemaV1> | undefined
  readonly returns: StandardSchemaV1 | undefined
  /** Names of the callers that may call the method. Undefined allows every caller. */
  readonly allow: ReadonlySet<string> | undefined
  /**
   * Whether the last parameter receives the context. With schemas, this is the first parameter that has no
   * schema.
   */
  readonly lastParameter: ParameterRole
  /** Number of declared parameters, including the context. */
  readonly parameters: number
  /** Minimum number of arguments in a logged call, excluding a possible context parameter. */
  readonly argumentsMin: number
  /**
   * The expected `typeof` of each primitive parameter, if the compiler emitted type metadata. A hint, not a
   * contract.
   */
  readonly hints: ReadonlyArray<string | undefined>
  readonly implementation: (this: object, ...args: Array<unknown>) => unknown
}
