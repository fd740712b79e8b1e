import "reflect-metadata"
import { encodeState, type Mode, Unsupported } from "@lockstep/core"
import type { ActorClass, ActorDefinition, Member } from "./actor-class.ts"
import {
  METHOD,
  type RecordedClass,
  type RecordedMethod,
  REPLICATED,
  type ReplicatedOptions,
} from "./decorators.ts"
import { roleOf } from "./context-parameter.ts"
import { convergingStateOf } from "./converging-state.ts"
import { guard } from "./guard.ts"
import { readMigrations } from "./migration.ts"
import { findPrivateField } from "./private-field.ts"
import { unsendable } from "./remade.ts"
import { stateOf } from "./row.ts"

/** The class cannot be an actor. Says which class and member, why, and what to do. */
export class DefinitionError extends Error {
  readonly _tag = "DefinitionError"
  override readonly name = "DefinitionError"
  readonly actorClass: string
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

/** The definition of a decorated class. Throws {@link DefinitionError}. */
export function define(actorClass: ActorClass): ActorDefinition {
  const known = definitions.get(actorClass)
  if (known !== undefined) return known
  if (typeof actorClass !== "function")
    throw new DefinitionError({
      actorClass: JSON.stringify(actorClass) ?? "undefined",
      problem: "it is no class",
      remedy: "Give the decorated class itself, and look whether its import is there",
    })
  const options = readOptions(actorClass)
  const { members, helpers } = readMethods(actorClass, options)
  const definition: ActorDefinition = Object.freeze({
    type: options.name,
    version: options.version,
    mode: options.mode,
    actorClass,
    migrations: readMigrations(options.migrations, options.version, (problem, remedy) => {
      throw new DefinitionError({ actorClass: actorClass.name, problem, remedy })
    }),
    onError: options.onError ?? "keep",
    idempotencyKeys: options.idempotencyKeys ?? "per-caller",
    mayBeLegacy:
      (options.onError ?? options.idempotencyKeys) === undefined &&
      [...members.values()].every(({ allow }) => allow === undefined),
    members,
    helpers,
  })
  const state = convergingStateOf(options.mode)
  if (state === undefined) checkPlainFields(actorClass)
  else state.checkFields(definition)
  definitions.set(actorClass, definition)
  return definition
}

/** The definitions of all classes that one group hosts, by type. Throws {@link DefinitionError}, also for two of one name. */
export function defineAll(actorClasses: ReadonlyArray<ActorClass>): ReadonlyMap<string, ActorDefinition> {
  const all = new Map<string, ActorDefinition>()
  for (const actorClass of actorClasses) {
    const definition = define(actorClass)
    const other = all.get(definition.type)
    if (other !== undefined && other.actorClass !== actorClass)
      throw new DefinitionError({
        actorClass: actorClass.name,
        problem: `its name ${JSON.stringify(definition.type)} is already that of class ${other.actorClass.name}`,
        remedy: "Give each actor class of a group a name of its own in @Replicated({ name })",
      })
    all.set(definition.type, definition)
  }
  return all
}

const definitions = new WeakMap<ActorClass, ActorDefinition>()
const NAME = /^[A-Za-z][A-Za-z0-9._/-]{0,127}$/
const CHOICES = [
  ["onError", "rollback", "keep"],
  ["idempotencyKeys", "per-caller", "shared"],
] as const

function readOptions(actorClass: ActorClass): ReplicatedOptions {
  const options: RecordedClass | undefined = Reflect.getOwnMetadata(REPLICATED, actorClass)
  const fail = (problem: string, remedy: string): never => {
    throw new DefinitionError({ actorClass: actorClass.name, problem, remedy })
  }
  if (options === undefined)
    return fail(
      "it has no @Replicated decorator",
      "Decorate the class with @Replicated({ name, version, mode })",
    )
  if (typeof options.name !== "string" || !NAME.test(options.name))
    fail(
      `its name ${JSON.stringify(options.name)} is not a name`,
      'Use letters, digits, "/", ".", "_" or "-", beginning with a letter, such as "bank/Account"',
    )
  if (!Number.isSafeInteger(options.version) || options.version < 1)
    fail(`its version ${String(options.version)} is not a whole number from 1`, "Begin with version: 1")
  for (const [option, ...choices] of CHOICES) {
    const value = options[option]
    if (value !== undefined && !choices.some((choice) => choice === value))
      fail(`its ${option} is ${JSON.stringify(value)}`, `Use "${choices.join('" or "')}"`)
  }
  const own: unknown = Reflect.get(actorClass, "mode")
  const mode = options.mode ?? own
  if (!isMode(mode))
    return fail(
      "it has no mode",
      'Say how it is replicated, such as mode: stateMachine({ faults: 1, faultModel: "byzantine" })',
    )
  if (isMode(own) && own !== mode)
    fail("its decorator and its static `mode` name two modes", "Say it in one of the two places")
  if (actorClass.length > 0)
    fail(
      "its constructor takes arguments",
      "Actors are created on first use: set them up in a command instead",
    )
  const privateField = findPrivateField(actorClass)
  if (privateField !== undefined)
    fail(
      `it keeps state in ${privateField}, which cannot be read for checkpoints`,
      "Use TypeScript's private, or a public field, instead of a #private field or a WeakMap; #private methods are fine",
    )
  return { ...options, mode }
}

/** A class may have a static `mode` of its own that has nothing to do with this. */
function isMode(value: unknown): value is Mode {
  return typeof value === "object" && value !== null && "kind" in value && "traits" in value
}

function readMethods(
  actorClass: ActorClass,
  { name: type, mode }: ReplicatedOptions,
): Pick<ActorDefinition, "members" | "helpers"> {
  const members = new Map<string, Member>()
  const helpers = new Set<string>()
  const seen = new Set<string>(["constructor"])
  for (let at: unknown = actorClass.prototype; isPrototype(at); at = Object.getPrototypeOf(at)) {
    for (const [name, descriptor] of Object.entries(Object.getOwnPropertyDescriptors(at))) {
      if (seen.has(name)) continue
      seen.add(name)
      const isDecorated = Reflect.hasOwnMetadata(METHOD, at, name)
      if (typeof descriptor.value !== "function") {
        if (isDecorated) failMember(actorClass, name, ...NO_METHOD)
      } else if (isDecorated)
        members.set(name, readMember(actorClass, at, name, { implementation: descriptor.value, type, mode }))
      else if (Reflect.hasMetadata(METHOD, at, name)) failMember(actorClass, name, ...OVERRIDE)
      else helpers.add(name)
    }
  }
  for (const name of Object.getOwnPropertyNames(actorClass))
    if (Reflect.hasOwnMetadata(METHOD, actorClass, name)) failMember(actorClass, name, ...STATIC)
  if (members.size === 0)
    throw new DefinitionError({
      actorClass: actorClass.name,
      problem: "it has no command and no query",
      remedy: "Decorate at least one method with @Command() or @Query()",
    })
  return { members, helpers }
}

function isPrototype(value: unknown): value is object {
  return value !== null && value !== Object.prototype
}

const NO_METHOD = ["it is no method, so it cannot be called", "Decorate methods only"] as const
const OVERRIDE = [
  "it overrides a command or query, and has no decorator of its own",
  "Decorate it with @Command() or @Query(), too, or give it another name",
] as const
const STATIC = [
  "it is static, and a call is to an instance",
  "Make it a method of the instance, or a function outside of the class",
] as const

function failMember(actorClass: ActorClass, member: string, problem: string, remedy: string): never {
  throw new DefinitionError({ actorClass: actorClass.name, member, problem, remedy })
}

/** `at` is the prototype that has the method. */
function readMember(
  actorClass: ActorClass,
  at: object,
  name: string,
  how: { readonly implementation: Member["implementation"]; readonly type: string; readonly mode: Mode },
): Member {
  const { implementation, type, mode } = how
  const fail = (problem: string, remedy: string): never => failMember(actorClass, name, problem, remedy)
  const recorded: RecordedMethod = Reflect.getOwnMetadata(METHOD, at, name)
  const returned: unknown = Reflect.getOwnMetadata("design:returntype", at, name)
  const kind = implementation.constructor.name
  const isAsynchronous = returned === Promise || kind === "AsyncFunction"
  if (mode.traits.executes === "all" && isAsynchronous)
    fail(
      `it is asynchronous, and a ${recorded.kind} runs at one log position`,
      "Make it synchronous; do what needs the outside world before the call, and pass the result as an argument, or choose a mode that executes once, such as primaryBackup({ … })",
    )
  if (kind === "GeneratorFunction" || kind === "AsyncGeneratorFunction")
    fail("it is a generator", `A ${recorded.kind} returns its result: return an array instead`)
  if (name === "then") fail('a method named "then" would make its client a Promise', "Give it another name")
  const { args, returns, allow } = recorded.options
  if (allow !== undefined && !(Array.isArray(allow) && allow.every((caller) => typeof caller === "string")))
    fail("its `allow` is not a list of names", 'List callers of the manifest, such as allow: ["backoffice"]')
  for (const schema of [...(args ?? []), ...(returns === undefined ? [] : [returns])])
    if (typeof schema?.["~standard"]?.validate !== "function")
      fail(
        "one of its schemas is not a Standard Schema",
        "Effect users: wrap it in Schema.toStandardSchemaV1(…)",
      )
  for (const [i, schema] of (args ?? []).entries()) {
    const wanted = unsendable(schema)
    if (wanted !== undefined)
      fail(
        `the schema of argument ${i + 1} takes an instance of ${wanted}, which cannot be sent`,
        "Take data, and make the instance in the method: Schema.UndefinedOr(…) for an Option, Schema.Class or a Zod object with a transform for a class of your own",
      )
  }
  const signature = readParameters(at, name, implementation.length, args?.length, fail)
  const last = args?.length ?? signature.parameters - 1
  const isPrimitive = last < 0 || signature.hints[last] !== undefined
  return Object.freeze({
    name,
    target: `${type}/${name}`,
    kind: recorded.kind,
    isAsynchronous,
    args,
    returns,
    implementation,
    allow: allow && new Set(allow),
    lastParameter: isPrimitive ? "argument" : roleOf(implementation, last, actorClass.prototype),
    ...signature,
  })
}

function readParameters(
  at: object,
  name: string,
  length: number,
  schemas: number | undefined,
  fail: (problem: string, remedy: string) => never,
): Pick<Member, "parameters" | "argumentsMin" | "hints"> {
  const types: unknown = Reflect.getOwnMetadata("design:paramtypes", at, name)
  const parameterTypes = Array.isArray(types) ? (types as ReadonlyArray<unknown>) : undefined // an array of anything
  const hints = parameterTypes?.map((type) => PRIMITIVES.get(type)) ?? []
  // without types, a default value hides what is behind it: the context may be there
  const isCut = schemas !== undefined && length < schemas
  const parameters = parameterTypes?.length ?? (isCut ? schemas + 1 : length)
  if (schemas === undefined) {
    // a default value, or the dots of a rest parameter: the function's own length ends there
    if (parameters !== length)
      fail(
        "it has a parameter with a default value, or a rest parameter, and no schemas",
        "Give one schema for each parameter except the context, and take an array instead of a rest parameter",
      )
    // the context is an interface, and those are recorded as Object
    const mayTakeContext = parameterTypes === undefined || parameterTypes.at(-1) === Object
    return { parameters, argumentsMin: Math.max(0, parameters - (mayTakeContext ? 1 : 0)), hints }
  }
  if (schemas < parameters - 1 || (schemas > parameters && parameterTypes !== undefined))
    fail(
      `it has ${schemas} schemas for ${parameters} parameters`,
      "Give one schema for each parameter except the context",
    )
  return { parameters, argumentsMin: schemas, hints }
}

const PRIMITIVES: ReadonlyMap<unknown, string> = new Map<unknown, string>([
  [Number, "number"],
  [String, "string"],
  [Boolean, "boolean"],
  [BigInt, "bigint"],
])

/** A new instance shows what its state is made of. Throws {@link DefinitionError} where that is anything but data. */
export function checkPlainFields(actorClass: ActorClass): void {
  const fail = (problem: string, remedy: string, cause?: unknown): never => {
    throw new DefinitionError({ actorClass: actorClass.name, problem, remedy, cause })
  }
  const instance = newActor(actorClass)
  try {
    const met = new Set<object>()
    const state = encodeState(instance, "state", met)
    const second = newActor(actorClass)
    if (!state.equals(encodeState(second, "state")))
      fail("two new instances of it differ", "Begin with equal fields, and set the others in a command")
    const shared = stateOf(second, met)
    if (shared instanceof Unsupported)
      fail(
        `all its instances share what ${shared.path} is`,
        "Make it anew for each, such as with structuredClone: one actor would change the others",
      )
  } catch (cause) {
    if (!(cause instanceof Unsupported)) throw cause
    fail(
      `${cause.path} ${cause.reason}`,
      "State is made of null, boolean, number, bigint, string, Uint8Array, Date, arrays, Map, Set and plain objects",
      cause,
    )
  }
  if (!Object.isExtensible(instance))
    fail("its instances are frozen", "Do not freeze or seal an actor: recovery replaces its fields")
}

/** Throws {@link DefinitionError} where its constructor throws. */
export function newActor(actorClass: ActorClass): object {
  try {
    return guard.silently(() => new actorClass())
  } catch (cause) {
    throw new DefinitionError({
      actorClass: actorClass.name,
      problem: `its constructor throws: ${cause instanceof Error ? cause.message : String(cause)}`,
      remedy: "An actor is created on first use, without arguments",
      cause,
    })
  }
}
