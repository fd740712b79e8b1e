import { isDate } from "node:util/types"
import {
  type CanonicalValue,
  encodeIntoSharedBuffer,
  InvalidArgument,
  NESTING_DEPTH_MAX,
  type ByteSlice,
  Unsupported,
  requireFreeStack,
} from "@lockstep/core"
import type { StandardSchemaV1 } from "@standard-schema/spec"
import type { ActorMethod } from "./actor-class.ts"
import { convertArgumentsToPlainData } from "./rehydrate.ts"
import { ignoreRejection } from "./promise.ts"

/**
 * Validates a call's arguments against their schemas and returns their canonical encoding. Returns a promise
 * only if a schema is asynchronous. Throws or rejects with {@link InvalidArgument}, in which case nothing was
 * sent.
 */
export function encodeArguments(
  member: ActorMethod,
  args: ReadonlyArray<unknown>,
): ByteSlice | Promise<ByteSlice> {
  const problem = unusableValueProblem(member, args)
  if (problem !== undefined) throw new InvalidArgument(member.target, problem)
  return encodeValidated(member, args)
}

function encodeValidated(member: ActorMethod, args: ReadonlyArray<unknown>): ByteSlice | Promise<ByteSlice> {
  const { target } = member
  if (member.args === undefined) {
    checkHints(target, member, args)
    return encodeChecked(member, args)
  }
  // An omitted argument is validated as undefined.
  if (args.length > member.args.length)
    throw new InvalidArgument(target, `expected at most ${member.args.length} arguments, got ${args.length}`)
  const results = member.args.map((schema, i) => applySchema(member, "args", schema, args[i]))
  if (results.some((result) => result instanceof Promise))
    return Promise.all(results.map((result) => Promise.resolve(result))).then((settled) =>
      encodeChecked(member, values(target, settled)),
    )
  return encodeChecked(member, values(target, results as ReadonlyArray<Validated>)) // none is a promise
}

/** Like {@link encodeArguments}, inside user code that cannot wait. Replicas vote on the errors. */
export function encodeArgumentsAtReplica(
  member: ActorMethod,
  args: ReadonlyArray<unknown>,
  use: "message" | "step" | "call",
): ByteSlice {
  try {
    // The callee of a transaction is admitted at once, and refuses unusable values under the rules of the entry.
    const encoded = use === "call" ? encodeValidated(member, args) : encodeArguments(member, args)
    if (!(encoded instanceof Promise)) return encoded
    ignoreRejection(encoded)
    throw new InvalidArgument(member.target, `the arguments of a ${use} cannot have an asynchronous schema`)
  } catch (cause) {
    if (member.form.kind !== "legacy") requireFreeStack()
    throw cause
  }
}

/** Applies the method's `returns` schema to a result. Throws TypeError if the schema rejects it. */
export function decodeResult(member: ActorMethod, value: CanonicalValue): unknown {
  if (member.returns === undefined) return value
  const { target } = member
  const check = (result: Validated): unknown => {
    if (result.issues === undefined) return result.value
    throw new TypeError(
      `${target} was executed, but its result does not match the method's \`returns\` schema: ${formatSchemaIssues(result.issues)}`,
    )
  }
  const result = applySchema(member, "returns", member.returns, value)
  return result instanceof Promise ? result.then(check) : check(result)
}

/** Like {@link decodeResult}, inside user code that cannot wait. */
export function decodeResultAtReplica(member: ActorMethod, value: CanonicalValue): unknown {
  try {
    const result = decodeResult(member, value)
    if (!(result instanceof Promise)) return result
    ignoreRejection(result)
    throw new TypeError(
      `a transaction cannot call ${member.target}, whose \`returns\` schema is asynchronous`,
    )
  } catch (cause) {
    requireFreeStack()
    throw cause
  }
}

type Validated = StandardSchemaV1.Result<unknown>

function applySchema(
  { inherited }: ActorMethod,
  option: "args" | "returns",
  schema: StandardSchemaV1,
  value: unknown,
): Validated | Promise<Validated> {
  const result = schema["~standard"].validate(value)
  return inherited?.includes(option) === true ? withValue(result, value) : result
}

function withValue(result: Validated | Promise<Validated>, value: unknown): Validated | Promise<Validated> {
  if (result instanceof Promise) return result.then((settled) => withValue(settled, value))
  return result.issues === undefined ? { value } : result
}

function values(target: string, results: ReadonlyArray<Validated>): ReadonlyArray<unknown> {
  return results.map((result, i) => {
    if (result.issues === undefined) return result.value
    throw new InvalidArgument(target, `argument ${i + 1}: ${formatSchemaIssues(result.issues)}`)
  })
}

/** Formats a schema's validation issues as one line. */
export function formatSchemaIssues(issues: ReadonlyArray<StandardSchemaV1.Issue>): string {
  return issues
    .map((issue) => {
      const path = (issue.path ?? [])
        .map((part) => String(typeof part === "object" ? part.key : part))
        .join(".")
      return path === "" ? issue.message : `${path}: ${issue.message}`
    })
    .join("; ")
}

function encodeChecked(
  { target, args: schemas = [], form }: ActorMethod,
  args: ReadonlyArray<unknown>,
): ByteSlice {
  try {
    return encodeIntoSharedBuffer(args, "arguments", form)
  } catch (cause) {
    if (!(cause instanceof Unsupported)) throw cause
    const data = convertArgumentsToPlainData(schemas, args, form)
    if (data === undefined) throw new InvalidArgument(target, cause.message)
    return encodeIntoSharedBuffer(data, "arguments", form)
  }
}

/**
 * Client-side argument check for a method that declares no schemas. Throws `InvalidArgument` if the number of
 * arguments is wrong, or if an argument does not have the primitive type that TypeScript's decorator metadata
 * records for its parameter.
 */
function checkHints(target: string, member: ActorMethod, args: ReadonlyArray<unknown>): void {
  if (args.length > member.parameters)
    throw new InvalidArgument(target, `expected at most ${member.parameters} arguments, got ${args.length}`)
  if (args.length < member.argumentsMin)
    throw new InvalidArgument(
      target,
      `expected at least ${member.argumentsMin} arguments, got ${args.length}`,
    )
  const problem = argumentTypeProblem(member, args)
  if (problem !== undefined) throw new InvalidArgument(target, problem)
}

/**
 * Returns an error text for the first argument that does not match its parameter's primitive type, if any.
 */
export function argumentTypeProblem(
  { hints }: ActorMethod,
  args: ReadonlyArray<unknown>,
): string | undefined {
  for (let i = 0; i < args.length; i++) {
    const wanted = hints[i]
    const value = args[i]
    if (wanted !== undefined && value !== undefined && value !== null && typeof value !== wanted)
      return `argument ${i + 1} is a ${typeof value}, not a ${wanted}`
  }
  return undefined
}

/**
 * Returns an error text for the first argument without a schema that holds NaN or an invalid Date, or that is null or
 * undefined in place of a primitive. Such a value would pass the method's own comparisons and spoil the state.
 */
export function unusableValueProblem(member: ActorMethod, args: ReadonlyArray<unknown>): string | undefined {
  if (member.args !== undefined || member.acceptsUnusableValues === true) return undefined
  for (let i = 0; i < args.length; i++) {
    if ((args[i] === undefined || args[i] === null) && member.hints[i] !== undefined)
      return `argument ${i + 1} is ${String(args[i])}, not a ${member.hints[i]}. If that is intended, give it a schema in \`args\` that accepts it`
    if (typeof args[i] !== "object" && !Number.isNaN(args[i])) continue // most arguments are such scalars
    const found = findNotANumber(args[i], 0)
    if (found === "too deep") return undefined // the encoder refuses it
    if (found !== undefined)
      return `argument ${i + 1} holds ${found}. If that is intended, give it a schema in \`args\` that accepts it`
  }
  return undefined
}

/** The first part that is too deep ends the whole search, so a cyclic value costs little. */
function findNotANumber(value: unknown, depth: number): "NaN" | "an invalid Date" | "too deep" | undefined {
  if (typeof value !== "object" || value === null) return Number.isNaN(value) ? "NaN" : undefined
  if (depth > NESTING_DEPTH_MAX) return "too deep"
  for (const part of partsOf(value)) {
    const found = findNotANumber(part, depth + 1)
    if (found !== undefined) return found
  }
  return isDate(value) && Number.isNaN(value.getTime()) ? "an invalid Date" : undefined
}

/** An instance of a value class has no parts here, because its `decode` checks it. */
function partsOf(value: object): Iterable<unknown> {
  if (Array.isArray(value) || value instanceof Set) return value
  if (value instanceof Map) return [...value.keys(), ...value.values()]
  const prototype: unknown = Object.getPrototypeOf(value)
  // `Object.prototype` of any realm has no prototype.
  return prototype === null || Object.getPrototypeOf(prototype) === null ? Object.values(value) : []
}
