import "reflect-metadata"
import {
  encodeState,
  type Mode,
  Unsupported,
  LEGACY_FORM,
  requireFreeStack,
  PAGE_TYPE,
  tablesIn,
  type ValueClasses,
  type ValueForm,
} from "@lockstep/core"
import {
  type ActorClass,
  type ActorDefinition,
  type ActorMethod,
  FIXED_OPTIONS,
  type InheritableOption,
} from "./actor-class.ts"
import { type ClassMetadata, CLASS_METADATA_KEY, type ReplicatedOptions } from "./decorators.ts"
import { classifyDeclaredParameter, sourceParametersOf } from "./context-parameter.ts"
import { classifyContextParameter } from "./context-usage.ts"
import { crdtAdapterOf } from "./crdt-adapter.ts"
import { DURATION_HINT, millisecondsOf } from "./duration.ts"
import { inheritanceOf } from "./method-inheritance.ts"
import { inheritsDecorator, type MethodMetadata, ownMethodMetadata } from "./method-metadata.ts"
import { readMigrations } from "./migration.ts"
import { OUTBOX_CLASS } from "./outbox-class.ts"
import { findPrivateField } from "./private-field.ts"
import { requestOptionsOf } from "./http-request.ts"
import { findUnserializableClassName } from "./rehydrate.ts"
import { encodedStateOf } from "./row.ts"
import { asWorkflow, checkWorkflow } from "./workflow/workflow-method.ts"
import { constructActor } from "./user-code.ts"
import { readValueClasses } from "./values.ts"

/**
 * A class is not a valid actor class, or the group cannot host it. Thrown when the class is first hosted or
 * called.
 *
 * Effect: Nothing was executed.
 *
 * Remedy: Change the class as the message says. It names the class and member, the problem, and the fix.
 */
export class DefinitionError extends Error {
  readonly _tag = "DefinitionError"
  override readonly name = "DefinitionError"
  /** The name of the class. */
  readonly actorClass: string
  /** The name of the field or method, if the problem concerns one. */
  readonly member: string | undefined

  constructor(problem: {
    actorClass: string
    member?: string
    problem: string
    remedy: string
    cause?: unknown
  }) {
    const where =
      problem.member === undefined ? problem.actorClass : `${problem.actorClass}.${problem.member}`
    const { cause } = problem
    super(`${where}: ${problem.problem}. ${problem.remedy}.`, cause === undefined ? undefined : { cause })
    this.actorClass = problem.actorClass
    this.member = problem.member
  }
}

/** Reads, validates and caches the definition of a decorated class. Throws {@link DefinitionError}. */
export function defineActor(actorClass: ActorClass): ActorDefinition {
  const known = definitions.get(actorClass)
  if (known !== undefined) return known
  if (typeof actorClass !== "function")
    throw new DefinitionError({
      actorClass: JSON.stringify(actorClass) ?? "undefined",
      problem: "expected an actor class",
      remedy: "Pass the decorated class itself, and check that it is imported correctly",
    })
  const declared: ActorDefinition | undefined = Reflect.getOwnMetadata(DECLARATION_METADATA_KEY, actorClass)
  if (declared !== undefined) {
    definitions.set(actorClass, declared)
    return declared
  }
  const fail = (problem: string, remedy: string): never => {
    throw new DefinitionError({ actorClass: actorClass.name, problem, remedy })
  }
  const options = readOptions(actorClass)
  const tableFields = readTableFields(actorClass, options)
  const hasTables = tableFields.length > 0
  const values = readValueClasses(options.name, options.values, hasTables ? "stored" : "refused", fail)
  const { members, helpers } = readMethods(actorClass, options, values.wire)
  const definition: ActorDefinition = Object.freeze({
    type: options.name,
    version: options.version,
    mode: options.mode,
    ...(options.group !== undefined && { group: options.group }),
    actorClass,
    migrations: readMigrations(options.migrations, options.version, fail),
    values,
    hasTables,
    tableFields,
    hasTransactions: [...members.values()].some(({ transaction }) => transaction !== undefined),
    idempotencyPeriodMs: readIdempotencyPeriod(options, fail),
    onError: options.onError ?? "rollback",
    idempotencyKeys: options.idempotencyKeys ?? "per-caller",
    ...readMessaging(actorClass, options),
    ...readSubscribers(options, fail),
    declared: {
      ...(options.onError && { onError: options.onError }),
      ...(options.idempotencyKeys && { idempotencyKeys: options.idempotencyKeys }),
    },
    form: values.wire,
    ...FIXED_OPTIONS,
    members,
    helpers,
  })
  const state = crdtAdapterOf(options.mode)
  if (state === undefined) checkFieldsArePlainData(definition)
  else state.checkFields(definition)
  definitions.set(actorClass, definition)
  return definition
}

/**
 * Returns the definitions of a group's classes, by actor type. Throws {@link DefinitionError} for an invalid
 * class or a duplicate name.
 */
export function defineActors(actorClasses: ReadonlyArray<ActorClass>): ReadonlyMap<string, ActorDefinition> {
  const all = new Map<string, ActorDefinition>()
  for (const actorClass of actorClasses) {
    const definition = defineActor(actorClass)
    if (Reflect.hasOwnMetadata(DECLARATION_METADATA_KEY, actorClass))
      throw new DefinitionError({
        actorClass: actorClass.name,
        problem: "the class comes from `lockstep contract`, and has no code to run",
        remedy: "Host the real class, and use this one only to call it",
      })
    const other = all.get(definition.type)
    if (other !== undefined && other.actorClass !== actorClass)
      throw new DefinitionError({
        actorClass: actorClass.name,
        problem: `the name ${JSON.stringify(definition.type)} is already used by class ${other.actorClass.name}`,
        remedy: "Give each actor class in a group a unique name in @Replicated({ name })",
      })
    all.set(definition.type, definition)
  }
  return all
}

/** The metadata of a class that only stands for a remote one: its complete definition. */
export const DECLARATION_METADATA_KEY = "lockstep:declaration"

const definitions = new WeakMap<ActorClass, ActorDefinition>()
const NAME = /^[A-Za-z][A-Za-z0-9._/-]{0,127}$/
const GROUP = /^[A-Za-z0-9_-]{1,64}$/
const CHOICES = [
  ["onError", "rollback", "keep"],
  ["idempotencyKeys", "per-caller", "shared"],
] as const

type ClassOptions = ReplicatedOptions & { readonly version: number; readonly mode: Mode }

function readOptions(actorClass: ActorClass): ClassOptions {
  const options: ClassMetadata | undefined = Reflect.getOwnMetadata(CLASS_METADATA_KEY, actorClass)
  const fail = (problem: string, remedy: string): never => {
    throw new DefinitionError({ actorClass: actorClass.name, problem, remedy })
  }
  if (options === undefined)
    return fail("the class has no @Replicated decorator", "Decorate the class with @Replicated({ name })")
  const { version = 1 } = options
  if (typeof options.name !== "string" || !NAME.test(options.name))
    fail(
      `the name ${JSON.stringify(options.name)} in @Replicated is invalid`,
      'Use up to 128 letters, digits, "/", ".", "_" or "-", starting with a letter, such as "bank/Account"',
    )
  if (!Number.isSafeInteger(version) || version < 1)
    fail(`version must be a positive integer, got ${String(version)}`, "Start with version: 1")
  if (options.group !== undefined && !(typeof options.group === "string" && GROUP.test(options.group)))
    fail(
      `the group ${JSON.stringify(options.group)} in @Replicated is invalid`,
      'Use 1 to 64 letters, digits, "-" or "_", such as "shop"',
    )
  for (const [option, ...choices] of CHOICES) {
    const value = options[option]
    if (value !== undefined && !choices.some((choice) => choice === value))
      fail(`${JSON.stringify(value)} is not a valid value for ${option}`, `Use "${choices.join('" or "')}"`)
  }
  const own: unknown = Reflect.get(actorClass, "mode")
  const mode = options.mode ?? (isMode(own) ? own : options.defaultMode)
  if (!isMode(mode))
    return fail(
      "the option `mode` is not a replication mode",
      'Omit it, or call a function such as stateMachine({ faults: 1, faultModel: "byzantine" })',
    )
  if (isMode(own) && own !== mode)
    fail(
      "@Replicated and the static `mode` property specify different modes",
      "Specify the mode either in @Replicated or in the static `mode` property, not in both",
    )
  if (actorClass.length > 0)
    fail(
      "the constructor takes arguments",
      "Remove the constructor's parameters, and pass initial values to a command instead. Lockstep constructs each actor without arguments on its first call",
    )
  const privateField = findPrivateField(actorClass)
  if (privateField !== undefined)
    fail(
      `the class keeps state in ${privateField}, which Lockstep cannot read and so cannot save in a checkpoint`,
      "Store the state in a public field or a field with TypeScript's `private` modifier, not in a #private field or a WeakMap. #private methods are allowed",
    )
  return { ...options, version, mode }
}

function readTableFields(actorClass: ActorClass, { mode }: ClassOptions): ReadonlyArray<string> {
  const fields = tablesIn(newActor(actorClass)).map(([name]) => name)
  const [member] = fields
  if (member !== undefined && crdtAdapterOf(mode) !== undefined)
    failMember(
      actorClass,
      member,
      `the field is a Table, whose concurrent writes the ${mode.kind} mode cannot merge`,
      "Use an ORMap with conflicts: crdt(), or choose stateMachine or primaryBackup",
    )
  return fields
}

function readIdempotencyPeriod(
  { idempotencyPeriod, mode }: ClassOptions,
  fail: (problem: string, remedy: string) => never,
): number | undefined {
  if (idempotencyPeriod === undefined) return undefined
  if (crdtAdapterOf(mode) !== undefined)
    fail(
      `the ${mode.kind} mode has no idempotency keys`,
      "Remove idempotencyPeriod, or choose stateMachine or primaryBackup",
    )
  const periodMs = millisecondsOf(idempotencyPeriod) ?? 0
  if (periodMs < 1000 || periodMs > IDEMPOTENCY_DAYS_MAX * 86_400_000)
    fail(
      `idempotencyPeriod must be a duration from 1 second to ${IDEMPOTENCY_DAYS_MAX} days, got ${JSON.stringify(idempotencyPeriod)}`,
      `Use ${DURATION_HINT}`,
    )
  return Math.ceil(periodMs)
}

const IDEMPOTENCY_DAYS_MAX = 3660

function readMessaging(
  actorClass: ActorClass,
  { name, mode, messaging = false, expiresAfter }: ClassOptions,
): Pick<ActorDefinition, "messaging" | "expiresAfterMs"> {
  const fail = (problem: string, remedy: string): never => {
    throw new DefinitionError({ actorClass: actorClass.name, problem, remedy })
  }
  if (name === OUTBOX_CLASS.type || name === PAGE_TYPE)
    fail(`the name "${name}" belongs to a built-in class`, "Choose another name")
  if (typeof messaging !== "boolean")
    fail(`${JSON.stringify(messaging)} is not a valid value for messaging`, "Use true or false")
  const support = mode.messaging ?? { refusal: "its commands have no single order" }
  if ((messaging || expiresAfter !== undefined) && "refusal" in support)
    fail(
      `this ${mode.kind} mode cannot provide messages, timers, events or expiry, because ${support.refusal}`,
      'Use stateMachine, or a synchronous or semi-synchronous primaryBackup without below: "degrade". context.delete() and client.keys() need no messaging',
    )
  if (expiresAfter === undefined) return { messaging, expiresAfterMs: undefined }
  if (!messaging) fail("expiresAfter needs timers", "Add `messaging: true` to @Replicated")
  const expiresAfterMs = millisecondsOf(expiresAfter) ?? 0
  if (expiresAfterMs <= 0)
    fail(
      `expiresAfter must be a positive duration, got ${JSON.stringify(expiresAfter)}`,
      `Use ${DURATION_HINT}`,
    )
  return { messaging, expiresAfterMs }
}

function readSubscribers(
  { events, messaging }: ReplicatedOptions,
  fail: (problem: string, remedy: string) => never,
): Pick<ActorDefinition, "subscribers"> {
  if (events === undefined) return {}
  if (messaging !== true) fail("the option `events` needs messaging", "Add `messaging: true` to @Replicated")
  const allow = events?.allow
  if (allow === "anyone") return { subscribers: allow }
  if (!Array.isArray(allow) || !allow.every((name) => typeof name === "string" && !name.includes(":")))
    fail(
      "`events.allow` must be an array of caller names, because actors cannot subscribe",
      'Write events: { allow: ["reports"] }, or events: { allow: "anyone" }',
    )
  return { subscribers: new Set(allow) }
}

/** Distinguishes a replication mode from an unrelated static `mode` property. */
function isMode(value: unknown): value is Mode {
  return typeof value === "object" && value !== null && "kind" in value && "traits" in value
}

function readMethods(
  actorClass: ActorClass,
  { name: type, mode, messaging = false }: ClassOptions,
  form: ValueForm,
): Pick<ActorDefinition, "members" | "helpers"> {
  const members = new Map<string, ActorMethod>()
  const helpers = new Set<string>()
  const seen = new Set<string>(["constructor"])
  for (let at: unknown = actorClass.prototype; isPrototype(at); at = Object.getPrototypeOf(at)) {
    for (const [name, descriptor] of Object.entries(Object.getOwnPropertyDescriptors(at))) {
      if (seen.has(name)) continue
      seen.add(name)
      const recorded = ownMethodMetadata(at, name)
      if (typeof descriptor.value !== "function") {
        if (recorded !== undefined) failMember(actorClass, name, ...NO_METHOD)
      } else if (recorded !== undefined)
        members.set(
          name,
          readMethod(actorClass, at, name, {
            implementation: descriptor.value,
            recorded,
            type,
            mode,
            messaging,
            form,
          }),
        )
      else if (inheritsDecorator(at, name)) failMember(actorClass, name, ...OVERRIDE)
      else helpers.add(name)
    }
  }
  for (const name of Object.getOwnPropertyNames(actorClass))
    if (ownMethodMetadata(actorClass, name) !== undefined) failMember(actorClass, name, ...STATIC)
  if (members.size === 0)
    throw new DefinitionError({
      actorClass: actorClass.name,
      problem: "the class has no commands or queries",
      remedy: "Decorate at least one method with @Command() or @Query()",
    })
  return { members, helpers }
}

function isPrototype(value: unknown): value is object {
  return value !== null && value !== Object.prototype
}

const NO_METHOD = [
  "the class member with @Command() or @Query() is not a method",
  "Use @Command() and @Query() only on methods",
] as const
const OVERRIDE = [
  "the method overrides a command or query but has no decorator",
  "Add @Command() or @Query() to the overriding method, or rename that method",
] as const
const STATIC = [
  "a command or query cannot be static",
  "Remove `static` from the method, or remove the decorator and move the function out of the class",
] as const

function failMember(actorClass: ActorClass, member: string, problem: string, remedy: string): never {
  throw new DefinitionError({ actorClass: actorClass.name, member, problem, remedy })
}

/** Reads one decorated method, under the present and the earlier rules. `at` is the prototype that declares it. */
function readMethod(actorClass: ActorClass, at: object, name: string, how: DecoratedMethod): ActorMethod {
  const { options, warnings, uninherited } = inheritanceOf(at, name, how.recorded)
  const inherited = Object.keys(options) as Array<InheritableOption> // it has no other keys
  const recorded = { ...how.recorded, options: { ...how.recorded.options, ...options } }
  const member = readMember(actorClass, at, name, { ...how, recorded })
  const { args, hints, parameters, lastParameter: usage } = member
  const last = args?.length ?? parameters - 1
  const declared =
    last < 0 || hints[last] !== undefined
      ? usage
      : classifyDeclaredParameter(how.implementation, last, { usage, hasSchemas: args !== undefined })
  // The guess from the uses does not know `context.call`, and must not change.
  const isContext =
    member.transaction !== undefined &&
    (declared === "optional" ||
      (declared !== "argument" && sourceParametersOf(how.implementation)[last]?.isContext === true))
  const lastParameter = isContext ? "context" : declared
  let earlier = member
  try {
    if (inherited.length > 0) earlier = readMember(actorClass, at, name, how)
  } catch (cause) {
    // A method that is valid only with its inherited schemas has never run under earlier rules.
    if (!(cause instanceof DefinitionError)) throw cause
  }
  return Object.freeze({
    ...member,
    lastParameter,
    inherited,
    warnings,
    uninherited,
    earlier: Object.freeze({ ...earlier, form: LEGACY_FORM }),
  })
}

interface DecoratedMethod {
  readonly implementation: ActorMethod["implementation"]
  readonly recorded: MethodMetadata
  readonly type: string
  readonly mode: Mode
  readonly messaging: boolean
  readonly form: ValueForm
}

/** Reads and validates a method with exactly the recorded options. */
function readMember(actorClass: ActorClass, at: object, name: string, how: DecoratedMethod): ActorMethod {
  const { implementation, recorded, type, mode, messaging, form } = how
  const fail = (problem: string, remedy: string): never => failMember(actorClass, name, problem, remedy)
  const returned: unknown = Reflect.getOwnMetadata("design:returntype", at, name)
  const kind = implementation.constructor.name
  const isAsynchronous = returned === Promise || kind === "AsyncFunction"
  const isWorkflow = recorded.kind === "workflow"
  if (isWorkflow) checkWorkflow(how, fail)
  else if (mode.traits.executes === "all" && isAsynchronous)
    fail(
      `a ${recorded.kind} cannot be asynchronous in a mode where every replica executes it`,
      "Make the method synchronous and pass the results of any I/O as arguments. Alternatively, choose a mode that executes on one replica, such as primaryBackup({ … })",
    )
  if (!isWorkflow && kind.endsWith("GeneratorFunction"))
    fail("a command or query cannot be a generator", `Return an array from the ${recorded.kind} instead`)
  if (name === "then")
    fail(
      'a command or query cannot be named "then", because `await` would mistake the actor\'s client for a Promise',
      "Rename the method",
    )
  const { args, returns, allow, transaction } = recorded.options
  checkMethodOptions(recorded, form, fail)
  if (transaction !== undefined) checkTransaction(recorded, mode, fail)
  const signature = readParameters(at, name, implementation.length, args?.length, fail)
  const last = args?.length ?? signature.parameters - 1
  const isPrimitive = last < 0 || signature.hints[last] !== undefined
  const member: ActorMethod = {
    name,
    target: `${type}/${name}`,
    kind: recorded.kind === "query" ? "query" : "command",
    isAsynchronous,
    args,
    returns,
    form,
    implementation,
    allow: allow === "anyone" ? undefined : allow && new Set(allow),
    ...(allow === "anyone" && { isForAnyone: true }),
    transaction,
    lastParameter: isPrimitive
      ? "argument"
      : classifyContextParameter(implementation, last, { prototype: actorClass.prototype, messaging }),
    ...signature,
  }
  return Object.freeze(isWorkflow ? asWorkflow(member, recorded) : member)
}

function checkMethodOptions(
  { kind, options: { args, returns, allow } }: MethodMetadata,
  form: ValueForm,
  fail: (problem: string, remedy: string) => never,
): void {
  if (
    allow !== undefined &&
    allow !== "anyone" &&
    !(Array.isArray(allow) && allow.every((caller) => typeof caller === "string"))
  )
    fail(
      "`allow` must be an array of caller names",
      'List caller names that the deployment manifest declares, such as allow: ["backoffice"], or write allow: "anyone"',
    )
  for (const schema of [...(args ?? []), ...(returns === undefined ? [] : [returns])])
    if (typeof schema?.["~standard"]?.validate !== "function")
      fail(
        "a schema in `args` or `returns` is not a Standard Schema",
        "Use a schema library that implements Standard Schema, such as Zod. Wrap an Effect schema in Schema.toStandardSchemaV1(…)",
      )
  for (const [i, schema] of (args ?? []).entries()) {
    if (requestOptionsOf(schema) !== undefined && (kind === "query" || args?.length !== 1))
      fail(
        "an HttpRequest must be the only argument of a command or workflow",
        "Use @Command() or @Workflow(), and read other values from the request or the actor's key",
      )
    const wanted = findUnserializableClassName(schema, form)
    if (wanted !== undefined)
      fail(
        `the schema of argument ${i + 1} expects an instance of ${wanted}, which cannot be serialised`,
        "Declare the argument as plain data, and construct the instance inside the method. For an Effect Option, use Schema.UndefinedOr(…). For your own class, list it in `values` of @Replicated, or use Schema.Class or a Zod object with a transform",
      )
  }
}

function checkTransaction(
  { kind, options: { transaction } }: MethodMetadata,
  mode: Mode,
  fail: (problem: string, remedy: string) => never,
): void {
  if (transaction !== "group" && transaction !== "tag")
    fail(`${JSON.stringify(transaction)} is not a valid value for transaction`, 'Use "group" or "tag"')
  if (mode.traits.executes !== "all")
    fail(
      `a ${mode.kind} class cannot have transactions, because they need the order of a log`,
      "Use stateMachine for the classes that change together, or keep their data in one actor",
    )
  if (kind === "workflow")
    fail("a workflow cannot be a transaction", "Give the option to a command, and call that as a step")
}

function readParameters(
  at: object,
  name: string,
  length: number,
  schemas: number | undefined,
  fail: (problem: string, remedy: string) => never,
): Pick<ActorMethod, "parameters" | "argumentsMin" | "hints"> {
  const types: unknown = Reflect.getOwnMetadata("design:paramtypes", at, name)
  const parameterTypes = Array.isArray(types) ? (types as ReadonlyArray<unknown>) : undefined // checked to be an array
  const hints = parameterTypes?.map((type) => PRIMITIVES.get(type)) ?? []
  // Without type metadata, `Function.length` stops at the first default value, so a context parameter may be
  // hidden.
  const isCut = schemas !== undefined && length < schemas
  const parameters = parameterTypes?.length ?? (isCut ? schemas + 1 : length)
  if (schemas === undefined) {
    // `Function.length` stops at a default value or a rest parameter.
    if (parameters !== length)
      fail(
        "the method has a default value or a rest parameter, but no schemas in `args`",
        "Add one schema to `args` for each method parameter except the context parameter. Replace a rest parameter with an array parameter",
      )
    // The context is an interface, which the compiler's metadata records as Object.
    const mayTakeContext = parameterTypes === undefined || parameterTypes.at(-1) === Object
    return { parameters, argumentsMin: Math.max(0, parameters - (mayTakeContext ? 1 : 0)), hints }
  }
  if (schemas < parameters - 1 || (schemas > parameters && parameterTypes !== undefined))
    fail(
      `\`args\` has ${schemas} schemas, but the method has ${parameters} parameters`,
      "Put one schema in `args` for each method parameter. The context parameter needs no schema",
    )
  return { parameters, argumentsMin: schemas, hints }
}

const PRIMITIVES: ReadonlyMap<unknown, string> = new Map<unknown, string>([
  [Number, "number"],
  [String, "string"],
  [Boolean, "boolean"],
  [BigInt, "bigint"],
])

/**
 * Checks the initial state of an actor class by constructing two instances. The fields must hold only plain
 * data. Both instances must have equal state and must not share any object. Throws {@link DefinitionError} if
 * a check fails, or if the instances are frozen or sealed.
 */
export function checkFieldsArePlainData({ actorClass, values }: ActorDefinition): void {
  const fail = (problem: string, remedy: string, cause?: unknown): never => {
    throw new DefinitionError({ actorClass: actorClass.name, problem, remedy, cause })
  }
  const instance = newActor(actorClass, values)
  if (!Object.isExtensible(instance))
    fail(
      "instances of the class are frozen or sealed",
      "Do not call Object.freeze() or Object.seal() on an actor: Lockstep must overwrite the actor's fields to restore saved state",
    )
  try {
    const visited = new Set<object>()
    const state = encodeState(instance, values.wire, { visited })
    const second = newActor(actorClass, values)
    if (!state.equals(encodeState(second, values.wire)))
      fail(
        "two new instances of the class have different initial state, but every replica must construct the same state",
        "Give every field a constant initial value. Set values that vary, such as times or random ids, in a command",
      )
    const shared = encodedStateOf(second, values.wire, { visited })
    if (shared instanceof Unsupported)
      fail(
        `all instances share the object at ${shared.path}, so a change to one actor would also change the other actors`,
        "Create a separate object for each actor instance, for example with structuredClone",
      )
  } catch (cause) {
    if (!(cause instanceof Unsupported)) throw cause
    fail(
      `${cause.path} ${cause.reason}`,
      "A field may hold primitives, plain objects, arrays, Map, Set, Date, Uint8Array, Buffer and the classes in `values`, or be a Table",
      cause,
    )
  }
}

/** Constructs an instance of the class. Throws {@link DefinitionError} if the constructor throws. */
export function newActor(actorClass: ActorClass, values?: ValueClasses): object {
  try {
    return constructActor({ type: actorClass.name, actorClass, ...(values && { values }) })
  } catch (cause) {
    requireFreeStack() // `context.send()` may be the first to use a class
    throw new DefinitionError({
      actorClass: actorClass.name,
      problem: `the constructor threw: ${cause instanceof Error ? cause.message : String(cause)}`,
      remedy:
        "Make the constructor work without arguments, because Lockstep constructs each actor on its first call",
      cause,
    })
  }
}
