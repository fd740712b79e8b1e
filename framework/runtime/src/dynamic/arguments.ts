import type { ApiMethod, ApiParameter } from "../description/api.ts"
import {
  InvalidJson,
  isJsonArray,
  isJsonObject,
  type Json,
  type JsonDialect,
  nestedError,
  pathOf,
  readJson,
} from "../description/json.ts"
import { isAny } from "../description/schema/forms.ts"
import type { Validator } from "../description/schema/validator.ts"

/**
 * Checks the JSON form of a call's arguments against the method's schemas, and returns the arguments. `body` is
 * an object by parameter name, an array in the parameters' order, or undefined for no arguments. Read it with
 * {@link parseJson}. Rejects with {@link InvalidJson}, which names the path of the first problem.
 *
 * @example
 * ```ts
 * import { argumentsFromJson, connectDynamic, parseJson } from "lockstep/dynamic"
 *
 * await using client = await connectDynamic({ servers: "nats://127.0.0.1:4222" })
 * const method = await client.methodOf("Wallet", "deposit")
 * const args = await argumentsFromJson(method, parseJson('{ "amount": { "$bigint": "5" } }'))
 * await client.call("Wallet", "ada", "deposit", args)
 * ```
 */
export async function argumentsFromJson(method: ApiMethod, body: Json | undefined): Promise<Array<unknown>> {
  const validators = VALIDATORS.get(method) ?? (await compile(method))
  try {
    const given = positionalOf(method, body === undefined ? [] : body)
    const args = method.parameters.map((parameter, i) => {
      try {
        return argumentOf(parameter, given[i], validators[i], method.values ? "values" : "plain")
      } catch (cause) {
        throw nestedError(cause, parameter.name)
      }
    })
    return args.length > given.length ? args.slice(0, given.length) : args
  } catch (cause) {
    if (!(cause instanceof InvalidJson)) throw cause
    throw new InvalidJson({ target: method.target, path: cause.path }, cause.problem)
  }
}

const VALIDATORS = new WeakMap<ApiMethod, ReadonlyArray<Validator | undefined>>()

async function compile(method: ApiMethod): Promise<ReadonlyArray<Validator | undefined>> {
  const schemas = method.parameters.map(({ schema }) => schema)
  // Ajv is slow to load, and many programs never need it.
  const loaded = schemas.every(isAny) ? undefined : await import("../description/schema/validator.ts")
  // Replicas check little or nothing for a method without `args`.
  const rigour = method.transforms === undefined ? "strict" : "tolerant"
  const validators =
    VALIDATORS.get(method) ??
    schemas.map((schema) => (isAny(schema) ? undefined : loaded?.validatorOf(schema, rigour)))
  VALIDATORS.set(method, validators)
  return validators
}

/** Returns the JSON of each argument, up to the last one that the body has. */
function positionalOf({ parameters }: ApiMethod, body: Json): ReadonlyArray<Json | undefined> {
  if (isJsonArray(body)) {
    if (body.length <= parameters.length) return body
    throw new InvalidJson(
      { path: `[${parameters.length}]` },
      `is one argument too many; ${takes(parameters)}`,
    )
  }
  if (!isJsonObject(body))
    throw new InvalidJson({ path: "" }, "must be an object of arguments by name, or an array of arguments")
  const given: Array<Json | undefined> = []
  for (const name of Object.keys(body)) {
    const index = parameters.findIndex((one) => one.name === name)
    if (index < 0)
      throw new InvalidJson({ path: pathOf("", name) }, `is not a parameter; ${takes(parameters)}`)
    while (given.length < index) given.push(undefined)
    given[index] = body[name]
  }
  return given
}

function argumentOf(
  { isOptional }: ApiParameter,
  json: Json | undefined,
  validate: Validator | undefined,
  dialect: JsonDialect,
): unknown {
  if (json === undefined) {
    if (!isOptional) throw new InvalidJson({ path: "" }, "is missing")
    return undefined
  }
  const value = readJson(json, dialect) // first, because it limits the nesting
  if (value !== undefined || !isOptional) validate?.(json)
  return value
}

function takes(parameters: ApiMethod["parameters"]): string {
  return `the method takes ${parameters.map(({ name }) => name).join(", ") || "no arguments"}`
}
