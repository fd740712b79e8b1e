import { decode, DEPTH_MAX, encode, Unsupported } from "@lockstep/core"
import type { StandardSchemaV1 } from "@standard-schema/spec"
import type { Member } from "./actor-class.ts"
import { ignore, isThenable } from "./promise.ts"

// What a schema makes may be an instance of a class, and only data is sent. So its fields are sent, and replicas have the schema make the
// instance of them again. A call with such arguments has one more than there are schemas: a list of their places.

/**
 * The arguments as data, with the places of those that schemas make again. Undefined where a schema would not make the same again, or anything else
 * is no data.
 */
export function toRemake(
  schemas: ReadonlyArray<StandardSchemaV1>,
  args: ReadonlyArray<unknown>,
): ReadonlyArray<unknown> | undefined {
  try {
    const data = args.map((value) => fieldsOf(value, { values: VALUES_MAX }))
    const places = [...args.keys()].filter((place) => data[place] !== args[place])
    const sent = decode(encode(data)) as ReadonlyArray<unknown> // a list, as it was
    const isSame = places.every((place) => {
      const again = remake(schemas[place], sent[place])
      return again !== undefined && isAlike(again.value, args[place])
    })
    return isSame && places.length > 0 ? [...data, places] : undefined
  } catch (cause) {
    if (cause instanceof Unsupported) return undefined
    throw cause
  }
}

/** Whether a call has one argument more than there are schemas, and that says which ones to make again. */
export function isToRemake(schemas: Member["args"], args: ReadonlyArray<unknown>): boolean {
  const places = schemas && args[schemas.length]
  return (
    schemas !== undefined &&
    Array.isArray(places) &&
    places.length > 0 &&
    places.length <= schemas.length &&
    places.every((place: unknown) => typeof place === "number" && schemas[place] !== undefined)
  )
}

/** Runs the method on the actor. The arguments are those that were sent, and the context. */
export function callMethod(member: Member, actor: object, args: Array<unknown>): unknown {
  const { args: schemas, returns, implementation } = member
  if (schemas !== undefined && args.length > schemas.length && isToRemake(schemas, args)) {
    const [places] = args.splice(schemas.length, 1) as [ReadonlyArray<number>] // just checked
    for (const place of places) {
      const again = remake(schemas[place], args[place])
      if (again === undefined) throw new TypeError(`argument ${place + 1} is refused by its schema`)
      args[place] = again.value
    }
  }
  const result = implementation.apply(actor, args)
  if (returns === undefined || typeof result !== "object" || result === null) return result
  return result instanceof Promise
    ? result.then((later: unknown) => toReturn(returns, later))
    : toReturn(returns, result)
}

/** The result as data, of which the caller's schema makes the instances again. As it was, where it would not. */
function toReturn(schema: StandardSchemaV1, result: unknown): unknown {
  if (!hasInstance(result, { values: VALUES_MAX })) return result
  return toRemake([schema], [result])?.[0] ?? result
}

/** Undefined where the schema refuses, throws or has to wait: a replica does not. */
export function remake(
  schema: StandardSchemaV1 | undefined,
  data: unknown,
): { readonly value: unknown } | undefined {
  try {
    const result = validate(schema, data)
    if (isThenable(result)) ignore(result)
    else if (result !== undefined && (result.issues ?? []).length === 0 && "value" in result)
      return { value: result.value }
  } catch {
    // it was not made for such data
  }
  return undefined
}

/**
 * Zod's own way to validate: by the standard one it tries without waiting first, and then nobody handles what an asynchronous check rejects, which would end
 * the process of a replica that was sent a forged call.
 */
function validate(schema: StandardSchemaV1 | undefined, data: unknown) {
  const { _zod: zod } = (schema ?? {}) as Described // read with care: any library may have made it
  return typeof zod?.run === "function"
    ? zod.run({ value: data, issues: [] }, { async: true })
    : schema?.["~standard"].validate(data)
}

/** How many more values are looked at: an object that stands at many places is met at each. */
interface Left {
  values: number
}
const VALUES_MAX = 1_000_000

/** The same value where it has no instance of a class in it; otherwise a copy, in which their fields are plain objects. */
function fieldsOf(value: unknown, left: Left, depth = 0): unknown {
  if (typeof value !== "object" || value === null) return value
  // a field is a level, and so is its pair of name and value
  if (depth > 2 * DEPTH_MAX || left.values-- <= 0) throw new Unsupported("it", "is cyclic, or too large")
  if (value instanceof Date || value instanceof Uint8Array) return value
  const parts = partsOf(value)
  const fields = parts.map((part) => fieldsOf(part, left, depth + 1))
  if (CONTAINERS.has(Object.getPrototypeOf(value)) && fields.every((part, i) => part === parts[i]))
    return value
  if (Array.isArray(value)) return fields
  if (value instanceof Set) return new Set(fields)
  const entries = fields as ReadonlyArray<readonly [string, unknown]> // pairs remain pairs
  return value instanceof Map ? new Map(entries) : Object.fromEntries(entries)
}

/** Quickly, because most results have none. What is too deep or too large, the encoder refuses. */
function hasInstance(value: unknown, left: Left, depth = 0): boolean {
  if (typeof value !== "object" || value === null || depth > DEPTH_MAX || left.values-- <= 0) return false
  const inside = (item: unknown): boolean => hasInstance(item, left, depth + 1)
  if (Array.isArray(value)) return value.some(inside)
  switch (Object.getPrototypeOf(value)) {
    case Object.prototype:
    case null:
      return Object.values(value).some(inside)
    case Map.prototype:
      return [...(value as ReadonlyMap<unknown, unknown>)].some(inside) // by its prototype
    case Set.prototype:
      return [...(value as ReadonlySet<unknown>)].some(inside) // by its prototype
    default:
      return !(value instanceof Date || value instanceof Uint8Array)
  }
}

/** Prototypes of what is sent as it is. */
const CONTAINERS: ReadonlySet<unknown> = new Set([
  null,
  Object.prototype,
  Array.prototype,
  Map.prototype,
  Set.prototype,
])

function isAlike(one: unknown, other: unknown): boolean {
  if (typeof one !== "object" || typeof other !== "object" || one === null || other === null)
    return Object.is(one, other)
  if (Object.getPrototypeOf(one) !== Object.getPrototypeOf(other)) return false
  if (one instanceof Date || one instanceof Uint8Array) return encode(one).equals(encode(other))
  const [parts, others] = [partsOf(one), partsOf(other)]
  return parts.length === others.length && parts.every((part, i) => isAlike(part, others[i]))
}

/** The items of a collection, or the fields of an object, by name. */
function partsOf(value: object): ReadonlyArray<unknown> {
  if (Array.isArray(value) || value instanceof Map || value instanceof Set) return [...value]
  return Object.entries(value).toSorted(([a], [b]) => (a < b ? -1 : 1))
}

/**
 * What a schema takes, where that is an object that cannot be sent, nor made again by the schema: so no call could ever have it. By what Effect
 * and Zod say of their schemas; of others nobody knows.
 */
export function unsendable(schema: StandardSchemaV1): string | undefined {
  const { ast, _zod: zod } = schema as Described // read with care: any library may have made it
  const [, name] = /^effect\/schema\/(\w+)$/.exec(String(ast?.annotations?.representation?.id)) ?? []
  if (name !== undefined && ast?._tag === "Declaration" && EFFECTS_OWN.has(name)) return name
  const wanted = zod?.def?.type === "custom" ? zod.bag?.Class : undefined
  return typeof wanted !== "function" || CONTAINERS.has(wanted.prototype) || SENT.has(wanted)
    ? undefined
    : wanted.name
}

interface Described {
  readonly ast?: {
    readonly _tag?: unknown
    readonly annotations?: { readonly representation?: { readonly id?: unknown } }
  }
  readonly _zod?: {
    readonly def?: { readonly type?: unknown }
    readonly bag?: { readonly Class?: unknown }
    readonly run?: (payload: Validated, how: { readonly async: true }) => Validated | Promise<Validated>
  }
}

interface Validated {
  readonly value: unknown
  readonly issues: ReadonlyArray<unknown>
}

const SENT: ReadonlySet<unknown> = new Set([Date, Uint8Array, Buffer])
const EFFECTS_OWN: ReadonlySet<string> = new Set(
  [
    "Option Result Exit Cause Chunk HashMap HashSet Redacted BigDecimal Duration DateTimeUtc DateTimeZoned",
    "URL URLSearchParams RegExp File FormData",
  ].flatMap((names) => names.split(" ")),
)
