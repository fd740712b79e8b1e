import { NO_VALUES, ValueClasses } from "@lockstep/core"
import {
  type ActorDefinition,
  type ActorMethod,
  DECLARATION_METADATA_KEY,
  FIXED_OPTIONS,
  DefinitionError,
} from "@lockstep/actor"
import { type ModeContract, modeFromRules } from "@lockstep/replication"
import type { ApiClass } from "./api.ts"
import type { ClassDescription } from "./description.ts"

/** The facts about a class that a client needs to call it. `lockstep contract` writes them. */
export interface ActorDeclaration {
  /** The `name` in `@Replicated`. */
  readonly name: string
  /** The `version` in `@Replicated`. */
  readonly version: number
  /** The group that the class names, if any. */
  readonly group?: string
  /** The kind of replication mode, and its options. */
  readonly mode: Pick<ModeContract, "kind" | "rules">
  /** Whether the class has `messaging: true`. */
  readonly messaging: boolean
  /** The names in the class's option `values`, if it has one. Callers pass and receive each as an `OpaqueValue`. */
  readonly values?: ReadonlyArray<string>
  /** The commands and queries. */
  readonly methods: ReadonlyArray<{
    readonly name: string
    readonly kind: "command" | "query"
    readonly isAsynchronous?: boolean
    /** Whether the command starts a workflow. */
    readonly isWorkflow?: boolean
    /** The number of parameters. Absent if it is unknown. */
    readonly parameters?: number
    /** See {@link ApiMethod.transforms}. */
    readonly transforms?: ReadonlyArray<number>
  }>
}

/** A class that {@link declareActor} has made. The type of its mode decides which read options compile. */
export interface DeclaredClass<Instance extends object, ClassMode = unknown> {
  new (): Instance
  /** The class's replication mode. */
  readonly mode: ClassMode
}

/**
 * Returns a class that stands for a remote one, for `client.actor()`, `client.events()` and `client.keys()`. It
 * has no code, so it cannot be hosted. `lockstep contract` writes these calls. Throws DefinitionError for a mode
 * that this version of Lockstep lacks.
 *
 * @example
 * ```ts
 * import type { StateMachineMode } from "lockstep"
 * import { declareActor } from "lockstep/dynamic"
 *
 * export interface Counter {
 *   add(amount: number): number
 * }
 * export const Counter = declareActor<Counter, StateMachineMode>({
 *   name: "Counter",
 *   version: 1,
 *   mode: { kind: "state-machine", rules: { faults: 1, faultModel: "byzantine" } },
 *   messaging: false,
 *   methods: [{ name: "add", kind: "command", parameters: 1 }],
 * })
 * ```
 */
export function declareActor<Instance extends object, ClassMode = unknown>(
  declaration: ActorDeclaration,
): DeclaredClass<Instance, ClassMode> {
  const { name: type, version, group, messaging } = declaration
  const mode = modeFromRules(declaration.mode)
  if (mode === undefined)
    throw new DefinitionError({
      actorClass: type,
      problem: `this version of Lockstep does not support the mode ${JSON.stringify(declaration.mode.kind)}`,
      remedy: "Upgrade Lockstep, or call the class with its own code",
    })
  // oxlint-disable-next-line no-extraneous-class -- the class only carries its definition
  const actorClass = Object.defineProperties(class {}, { name: { value: type }, mode: { value: mode } })
  const values = declaration.values ? new ValueClasses([]) : NO_VALUES
  const definition: ActorDefinition = {
    type,
    version,
    mode,
    actorClass,
    messaging,
    ...(group !== undefined && { group }),
    onError: "keep",
    idempotencyKeys: "per-caller",
    idempotencyPeriodMs: undefined,
    hasTables: false,
    tableFields: [],
    hasTransactions: false,
    expiresAfterMs: undefined,
    declared: {},
    values,
    form: values.wire,
    ...FIXED_OPTIONS,
    migrations: new Map(),
    members: new Map(declaration.methods.map((method) => [method.name, memberOf(type, method)])),
    helpers: new Set(),
  }
  Reflect.defineMetadata(DECLARATION_METADATA_KEY, definition, actorClass)
  return actorClass as DeclaredClass<Instance, ClassMode> // the caller states the types
}

/** Returns the declaration of a class, without its group. */
export function declarationOf({
  name,
  version,
  mode,
  messaging,
  values,
  methods,
}: ApiClass): ActorDeclaration {
  return {
    name,
    version,
    mode: { kind: mode.kind, rules: mode.rules },
    messaging,
    ...(values && { values }),
    methods: methods.map((method) => ({
      name: method.name,
      kind: method.kind,
      ...(method.isAsynchronous && { isAsynchronous: true }),
      ...(method.workflow && { isWorkflow: true }),
      parameters: method.parameters.length,
      ...(method.transforms && { transforms: method.transforms }),
    })),
  }
}

/** Completes a replica's description of a class with what follows from its group and its mode. */
export function apiClassOf(
  { name, version, mode, messaging, events, values, methods }: ClassDescription,
  group: string,
): ApiClass {
  return {
    name,
    group,
    version,
    mode: { ...mode, reads: modeFromRules(mode)?.traits.reads ?? mode.reads },
    messaging,
    ...(events && { events }),
    ...(values && { values }),
    methods: methods.map((method) => ({
      ...method,
      ...(values && { values }),
      target: `${name}/${method.name}`,
    })),
  }
}

/** Returns the number of replicas that a command needs. */
export function writeQuorumOf(contract: ModeContract): number {
  const mode = modeFromRules(contract)
  return mode?.traits.decides === "quorum" ? mode.holders : contract.quorum
}

function memberOf(type: string, method: ActorDeclaration["methods"][number]): ActorMethod {
  const { name, kind, isAsynchronous = false, parameters = PARAMETERS_MAX, transforms } = method
  const target = `${type}/${name}`
  return {
    name,
    kind,
    target,
    isAsynchronous,
    parameters,
    argumentsMin: 0,
    hints: [],
    args: transforms && schemasOf(parameters, transforms),
    returns: undefined,
    form: NO_VALUES.wire,
    allow: undefined,
    lastParameter: "argument",
    implementation: () => undefined,
    ...(method.isWorkflow === true && {
      workflow: { version: 1, onFailure: undefined, body: () => undefined, returns: undefined },
    }),
  }
}

/**
 * Returns schemas that encode a call as the real class's would: with one value for each parameter, and then the
 * indexes of the arguments on which the replicas run the whole schema. See `rehydrate.ts` in `@lockstep/actor`.
 */
function schemasOf(parameters: number, transforms: ReadonlyArray<number>): ActorMethod["args"] {
  const schemas = Array.from({ length: parameters }, () => PASSING)
  if (transforms.length === 0) return schemas
  const surplus = { issues: [{ message: `the method has only ${parameters} parameters` }] }
  return [...schemas, schemaOf((value) => (value === undefined ? { value: transforms } : surplus))]
}

type StandardSchema = NonNullable<ActorMethod["returns"]>

function schemaOf(validate: StandardSchema["~standard"]["validate"]): StandardSchema {
  return { "~standard": { version: 1, vendor: "lockstep", validate } }
}

const PASSING = schemaOf((value) => ({ value }))
/** The limit for a method whose declaration does not say how many parameters it has. */
const PARAMETERS_MAX = 255
