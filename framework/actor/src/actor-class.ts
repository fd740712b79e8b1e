import { type Mode, type ValueClasses, LEGACY_FORM, SEMANTICS_VERSION, type ValueForm } from "@lockstep/core"
import type { StandardSchemaV1 } from "@standard-schema/spec"
import type { ContextParameterClassification } from "./context-usage.ts"
import type { Migration } from "./migration.ts"
import { SITE_RULES, type SiteRules } from "./user-code.ts"

/** A class whose instances can be actors. Its constructor takes no arguments. */
export type ActorClass<Instance extends object = object> = new () => Instance

/** The validated, immutable description of an actor class, read once from its decorators. */
export interface ActorDefinition {
  readonly type: string
  readonly version: number
  readonly mode: Mode
  /** The group that the class names. Undefined if the class leaves the choice to Lockstep. */
  readonly group?: string
  readonly actorClass: ActorClass
  readonly onError: "keep" | "rollback"
  readonly idempotencyKeys: "per-caller" | "shared"
  /** The period for which an actor keeps every idempotency key. Undefined if the class sets none: it is then a day. */
  readonly idempotencyPeriodMs: number | undefined
  readonly messaging: boolean
  /** The callers that may subscribe to the events. Undefined if the methods' `allow` lists decide. */
  readonly subscribers?: ReadonlySet<string> | "anyone"
  readonly values: ValueClasses
  /** Whether the constructor creates a `Table`. If not, no field may hold one. */
  readonly hasTables: boolean
  /** The fields that the constructor makes tables. Each must always hold a table. */
  readonly tableFields: ReadonlyArray<string>
  /** Whether a method has the option `transaction`. */
  readonly hasTransactions: boolean
  /** How long an actor lives after its last command. Undefined if it does not expire. */
  readonly expiresAfterMs: number | undefined
  /**
   * The state migrations, keyed by the version that each one upgrades from. The keys are consecutive and
   * ascending, starting at the oldest version that the class can read.
   */
  readonly migrations: ReadonlyMap<number, Migration>
  readonly members: ReadonlyMap<string, ActorMethod>
  /** Names of undecorated methods. Commands and queries may call them; clients may not. */
  readonly helpers: ReadonlySet<string>
  /** Those options with a default that the class sets itself. They hold under all execution rules. */
  readonly declared: Partial<Pick<ActorDefinition, "onError" | "idempotencyKeys">>
  /** The form in which the fields are encoded. */
  readonly form: ValueForm
  /** The size of all arguments and events that one command may send. They are in memory twice when it ends. */
  readonly sentBytesMax: number
  /** The limit on the ordinary fields of all actors that one transaction changes. */
  readonly transactionBytesMax: number
  /** Whether the idempotency keys that no longer fit into the actor's row move to its pages. If not, they are forgotten. */
  readonly archivesKeys: boolean
  /** Whether a full actor without `idempotencyPeriod` forgets its oldest idempotency keys. If not, it refuses new ones. */
  readonly evictsKeys: boolean
  /** Whether a state machine undoes and refuses a call that creates a promise. */
  readonly refusesPromises: boolean
  /** Whether a query, or a command that was rolled back, leaves a new actor behind. */
  readonly isCreatedByAnyCall: boolean
  /** Whether the start of a run, or the idempotency key of a failed command, leaves a new actor behind. */
  readonly isCreatedByRunsAndKeys: boolean
  readonly siteRules: SiteRules
  /** The version of the execution rules that see the class in this form. */
  readonly semantics: number
}

/** The parts of a definition that no class can choose. `earlier/defaults.ts` has their values for old log entries. */
export const FIXED_OPTIONS = {
  semantics: SEMANTICS_VERSION,
  sentBytesMax: 64 * 1024 * 1024,
  transactionBytesMax: 32 * 1024 * 1024,
  archivesKeys: true,
  evictsKeys: false,
  refusesPromises: true,
  isCreatedByAnyCall: false,
  isCreatedByRunsAndKeys: false,
  siteRules: SITE_RULES,
} as const satisfies Partial<ActorDefinition>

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
  /** The form of the arguments and outcomes, with the value classes that they may hold. */
  readonly form: ValueForm
  /** Names of the callers that may call the method. Undefined allows every caller. */
  readonly allow: ReadonlySet<string> | undefined
  /** Whether the method says `allow: "anyone"`, which also opens it to the gateway's requests without a token. */
  readonly isForAnyone?: true
  /**
   * Whether the method's last parameter receives the `ActorContext` or an ordinary argument. If the method
   * declares argument schemas, the classified parameter is instead the first parameter that has no schema.
   */
  readonly lastParameter: ContextParameterClassification
  /** Number of declared parameters, including the context. */
  readonly parameters: number
  /**
   * Minimum number of arguments that a client must send. A last parameter that might receive the
   * `ActorContext` is not counted.
   */
  readonly argumentsMin: number
  /**
   * For each parameter, the expected `typeof` of its argument, taken from TypeScript's decorator metadata. An
   * element is undefined if the parameter's type is not primitive. The array is empty if the compiler emitted
   * no metadata.
   */
  readonly hints: ReadonlyArray<string | undefined>
  /** Whether an argument without a schema may hold NaN, or lack its primitive. Only `earlier/` sets it. */
  readonly acceptsUnusableValues?: true
  readonly implementation: (this: object, ...args: Array<unknown>) => unknown
  /** Set if the method may call other actors. */
  readonly transaction?: TransactionScope | undefined
  /** Set for `@Workflow()`. The method is then a command that starts a run, and returns the run's id. */
  readonly workflow?: WorkflowMethod | undefined
  /**
   * The options that an override has taken from a base method. An inherited schema only checks. Its output is not
   * used, because that lacks the properties that only the override knows.
   */
  readonly inherited?: ReadonlyArray<InheritableOption>
  /** Which of `args` and `returns` an override could not inherit. */
  readonly uninherited?: ReadonlyArray<string>
  /** Explains each kind of schema that an override could not inherit. */
  readonly warnings?: ReadonlyArray<string>
  /** The method as rules up to 4 read it. A built-in method is the same under all rules. */
  readonly earlier?: ActorMethod
}

export type InheritableOption = "allow" | "args" | "returns" | "transaction"

/** The actors that a transaction may call: all of its group, or those whose keys start with its own `{tag}`. */
export type TransactionScope = "group" | "tag"

/** The parts of a method that `@Workflow()` adds. */
export interface WorkflowMethod {
  readonly version: number
  /** Undefined unless the method sets it. A run takes the default of the rules under which it has begun. */
  readonly onFailure: "fail" | "suspend" | undefined
  /** The generator method. */
  readonly body: ActorMethod["implementation"]
  /** The schema of the run's result. */
  readonly returns: StandardSchemaV1 | undefined
}

/** Describes a method that replicas answer themselves. It takes one argument, and has no schemas. */
export function builtInMethod(name: string, kind: ActorMethod["kind"]): ActorMethod {
  return {
    name,
    target: name,
    kind,
    isAsynchronous: false,
    args: undefined,
    returns: undefined,
    form: LEGACY_FORM,
    allow: undefined,
    lastParameter: "argument",
    parameters: 1,
    argumentsMin: 1,
    hints: [],
    implementation: () => undefined, // replicas answer without an actor
  }
}
