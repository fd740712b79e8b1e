import { type Canonical, encodeShared, InvalidArgument, type Slice, Unsupported } from "@lockstep/core"
import type { StandardSchemaV1 } from "@standard-schema/spec"
import type { Member } from "./actor-class.ts"
import { toRemake } from "./remade.ts"

/**
 * The canonical bytes of a call's arguments, after their schemas agreed. A promise only where a schema is asynchronous.
 * Throws, or rejects with, {@link InvalidArgument}: nothing has reached the log then.
 */
export function encodeArguments(member: Member, args: ReadonlyArray<unknown>): Slice | Promise<Slice> {
  const { target } = member
  if (member.args === undefined) {
    checkHints(target, member, args)
    return encodeChecked(target, args)
  }
  // the schema of an argument that is left out is asked about undefined
  if (args.length > member.args.length)
    throw new InvalidArgument(target, `takes ${member.args.length} arguments, not ${args.length}`)
  const results = member.args.map((schema, i) => schema["~standard"].validate(args[i]))
  if (results.some((result) => result instanceof Promise))
    return Promise.all(results.map((result) => Promise.resolve(result))).then((settled) =>
      encodeChecked(target, values(target, settled), member.args),
    )
  return encodeChecked(target, values(target, results as ReadonlyArray<Validated>), member.args) // no promise is among them
}

/** A decided value as the method's `returns` schema sees it. */
export function decodeResult(member: Member, value: Canonical): unknown {
  if (member.returns === undefined) return value
  const { target } = member
  const check = (result: Validated): unknown => {
    if (result.issues === undefined) return result.value
    throw new TypeError(
      `${target} was executed, and returned what its own \`returns\` schema refuses: ${complaint(result.issues)}`,
    )
  }
  const result = member.returns["~standard"].validate(value)
  return result instanceof Promise ? result.then(check) : check(result)
}

type Validated = StandardSchemaV1.Result<unknown>

function values(target: string, results: ReadonlyArray<Validated>): ReadonlyArray<unknown> {
  return results.map((result, i) => {
    if (result.issues === undefined) return result.value
    throw new InvalidArgument(target, `argument ${i + 1}: ${complaint(result.issues)}`)
  })
}

/** The issues of a schema as one line. */
export function complaint(issues: ReadonlyArray<StandardSchemaV1.Issue>): string {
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
  target: string,
  args: ReadonlyArray<unknown>,
  schemas: ReadonlyArray<StandardSchemaV1> = [],
): Slice {
  try {
    return encodeShared(args, "arguments")
  } catch (cause) {
    if (!(cause instanceof Unsupported)) throw cause
    const data = toRemake(schemas, args)
    if (data === undefined) throw new InvalidArgument(target, cause.message)
    return encodeShared(data, "arguments")
  }
}

/** Without schemas, what the compiler recorded of primitives is still worth a check before the log sees the call. */
function checkHints(target: string, member: Member, args: ReadonlyArray<unknown>): void {
  if (args.length > member.parameters)
    throw new InvalidArgument(target, `takes at most ${member.parameters} arguments, not ${args.length}`)
  if (args.length < member.argumentsMin)
    throw new InvalidArgument(target, `takes at least ${member.argumentsMin} arguments, not ${args.length}`)
  const problem = hintProblem(member, args)
  if (problem !== undefined) throw new InvalidArgument(target, problem)
}

/** Names the first argument that is not of its parameter's primitive type, if there is one. */
export function hintProblem({ hints }: Member, args: ReadonlyArray<unknown>): string | undefined {
  for (let i = 0; i < args.length; i++) {
    const wanted = hints[i]
    const value = args[i]
    if (wanted !== undefined && value !== undefined && value !== null && typeof value !== wanted)
      return `argument ${i + 1} is a ${typeof value}, not a ${wanted}`
  }
  return undefined
}
