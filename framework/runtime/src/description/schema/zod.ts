import { LEGACY_FORM } from "@lockstep/core"
// oxlint-disable no-underscore-dangle -- `_zod` is the name that Zod chose
import { rebuildInstanceFromPlainData } from "@lockstep/actor"
import type { JsonSchema } from "../api.ts"
import { isJsonArray, isJsonObject, type Json } from "../json.ts"
import * as forms from "./forms.ts"
import type { SchemaWalk } from "./walk.ts"

/** The internals of a Zod 4 schema, as `zod/v4/core` describes them for library authors. */
export interface ZodSchema {
  readonly description?: unknown
  readonly "~standard": { readonly jsonSchema?: { input(options: object): JsonSchema } }
  readonly _zod: {
    readonly def: Definition
    readonly bag: { readonly Class?: unknown }
    readonly values?: ReadonlySet<unknown>
    readonly innerType: ZodSchema
    readonly optin?: string
  }
}

/** Each kind of schema has only some of these fields. */
interface Definition
  extends
    Check,
    Readonly<
      Record<"innerType" | "element" | "keyType" | "valueType" | "left" | "right" | "in" | "out", ZodSchema>
    > {
  readonly type: string
  readonly checks?: ReadonlyArray<{ readonly _zod: { readonly def: Check } }>
  readonly shape: Readonly<Record<string, ZodSchema>>
  readonly catchall?: ZodSchema
  readonly options: ReadonlyArray<ZodSchema>
  readonly items: ReadonlyArray<ZodSchema>
  readonly rest?: ZodSchema | null
  readonly transform?: unknown
  readonly mode?: string
  readonly coerce?: boolean
}

interface Check {
  readonly check?: string
  readonly fn?: unknown
  readonly pattern?: RegExp
  readonly format?: string
  readonly value?: unknown
  readonly position?: number
  readonly inclusive?: boolean
  readonly minimum?: number
  readonly maximum?: number
  readonly length?: number
}

/**
 * Converts a Zod 4 schema. Zod's own converter has no form for a bigint, Date, Map or Set, so it converts only
 * the strings and numbers.
 */
export function fromZod(schema: ZodSchema, walk: SchemaWalk): JsonSchema {
  return walk.visit(schema, () => {
    for (const { check, fn } of checksOf(schema)) {
      if (check === "overwrite") walk.noteTransform()
      walk.noteCallback(fn)
    }
    // Replicas otherwise skip the check for a Buffer, and a whole union that contains it.
    if (schema._zod.bag.Class === Buffer) walk.needsWholeSchema = true
    const converted =
      containerOf(schema, walk) ??
      wrapperOf(schema, walk) ??
      forms.instanceOf(schema._zod.bag.Class, walk.values) ??
      leafOf(schema)
    return forms.described(coerces(schema) ? forms.coercing(converted) : converted, schema.description)
  })
}

/** Whether a check sees another value than the input, as after `trim()`, or accepts more than its pattern. */
function coerces(schema: ZodSchema): boolean {
  const [{ coerce, mode }, checks] = [schema._zod.def, checksOf(schema)]
  const changes = checks.map(({ check, format }) => check === "overwrite" || format === "url")
  return (
    coerce === true ||
    mode === "loose" ||
    changes.some((does, i) => does && changes[i + 1] === false) ||
    checks.some(({ format, position }) => format === "ipv6" || format === "cidrv6" || position !== undefined)
  )
}

function containerOf(schema: ZodSchema, walk: SchemaWalk): JsonSchema | undefined {
  const { def } = schema._zod
  const of = (inner: ZodSchema): JsonSchema => fromZod(inner, walk)
  switch (def.type) {
    case "object": {
      const fields = Object.entries(def.shape).map(([name, field]) => [name, fieldOf(field, walk)] as const)
      if (def.catchall === undefined) return forms.objectOf(fields, walk.others)
      return forms.objectOf(fields, def.catchall._zod.def.type === "never" ? "closed" : of(def.catchall))
    }
    case "record": {
      const [names, record] = [of(def.keyType), forms.objectOf([], of(def.valueType))]
      const isConstrained = names["type"] === "string" && Object.keys(names).length > 1
      return isConstrained && def.mode !== "loose" ? { ...record, propertyNames: names } : record
    }
    case "array":
      return checksOf(schema).reduce(withLength, { type: "array", items: of(def.element) })
    case "tuple":
      return forms.tupleOf(def.items.map(of), {
        required: def.items.findLastIndex((item) => item._zod.optin === undefined) + 1,
        rest: def.rest ? of(def.rest) : undefined,
      })
    case "set":
      return forms.setOf(of(def.valueType))
    case "map":
      return forms.mapOf(of(def.keyType), of(def.valueType))
    case "union":
      return forms.anyOf(def.options.map(of))
    case "intersection":
      return walk.intersection(() => [of(def.left), of(def.right)])
    default:
      return undefined
  }
}

/** A recursive field is a reference, which does not show that the field is optional. */
function fieldOf(field: ZodSchema, walk: SchemaWalk): JsonSchema {
  const schema = fromZod(field, walk)
  return "$ref" in schema && field._zod.optin !== undefined ? forms.optional(schema) : schema
}

function wrapperOf(schema: ZodSchema, walk: SchemaWalk): JsonSchema | undefined {
  const { def, innerType } = schema._zod
  const of = (inner: ZodSchema): JsonSchema => fromZod(inner, walk)
  switch (def.type) {
    // A default is not shown, because a computed one would differ between replicas.
    case "optional":
    case "default":
    case "prefault":
      return forms.optional(of(def.innerType))
    case "nullable":
      return forms.nullable(of(def.innerType))
    case "nonoptional":
      return forms.withoutUndefined(of(def.innerType))
    case "readonly":
      return of(def.innerType)
    case "catch":
      return walk.withFallback(of(def.innerType))
    case "lazy":
      return of(innerType)
    case "pipe": {
      walk.noteTransform(def.transform)
      const [input, output] = [of(def.in), of(def.out)]
      if (!forms.isAny(input)) return input
      const hasDefault =
        !walk.isAsynchronous &&
        rebuildInstanceFromPlainData(schema as never, undefined, LEGACY_FORM) !== undefined // it is a Standard Schema
      return hasDefault ? walk.withFallback(output) : forms.coercing(output)
    }
    case "transform":
    case "success":
      walk.noteTransform(def.transform)
      return forms.ANY
    default:
      return undefined
  }
}

function leafOf(schema: ZodSchema): JsonSchema {
  const { def, bag, values } = schema._zod
  switch (def.type) {
    case "string":
    case "template_literal":
      return withoutFlaggedPatterns(primitiveOf(schema, "string"), schema)
    case "number":
      return primitiveOf(schema, "number")
    case "boolean":
    case "null":
      return { type: def.type }
    case "bigint":
      return forms.bigintFrom(
        checksOf(schema)
          .map(minimumOf)
          .findLast((min) => min !== undefined),
      )
    case "date":
      return forms.DATE
    case "undefined":
    case "void":
      return forms.UNDEFINED
    case "never":
      return forms.NEVER
    case "enum":
    case "literal":
      return forms.literalsOf([...(values ?? [])])
    default:
      if (bag.Class === Date) return forms.DATE
      return bag.Class === Uint8Array || bag.Class === Buffer ? forms.BYTES : forms.ANY
  }
}

/** Zod Mini has no converter, so its checks are left to the replicas. */
function primitiveOf(schema: ZodSchema, type: string): JsonSchema {
  const options = { target: "draft-2020-12", libraryOptions: { unrepresentable: "any", metadata: new Map() } }
  const { $schema: _, ...converted } = schema["~standard"].jsonSchema?.input(options) ?? { type }
  return converted
}

/** Zod writes a pattern without its flags, which would refuse valid strings. */
function withoutFlaggedPatterns(converted: JsonSchema, schema: ZodSchema): JsonSchema {
  const flagged = checksOf(schema).flatMap(({ pattern }) =>
    pattern !== undefined && forms.isAny(forms.withPattern(forms.ANY, pattern)) ? [pattern.source] : [],
  )
  if (flagged.length === 0) return converted
  const { pattern, allOf, ...rest } = converted
  const all: ReadonlyArray<Json | undefined> = isJsonArray(allOf)
    ? allOf.filter(isJsonObject).map((one) => one["pattern"])
    : [pattern]
  return all
    .filter((source) => typeof source === "string")
    .filter((source) => !flagged.includes(source))
    .reduce((result, source) => forms.withKeywords(result, { pattern: source }), rest)
}

function withLength(schema: JsonSchema, { check, minimum, maximum, length }: Check): JsonSchema {
  if (check === "min_length") return forms.withKeywords(schema, { minItems: minimum ?? 0 })
  if (check === "max_length") return forms.withKeywords(schema, { maxItems: maximum ?? 0 })
  return check === "length_equals"
    ? forms.withKeywords(schema, { minItems: length ?? 0, maxItems: length ?? 0 })
    : schema
}

function minimumOf({ check, value, inclusive, format }: Check): bigint | undefined {
  if (format === "uint64") return 0n
  if (check !== "greater_than" || typeof value !== "bigint") return undefined
  return inclusive === true ? value : value + 1n
}

/** A format such as `z.email()` is its own first check. */
function checksOf({ _zod: { def } }: ZodSchema): ReadonlyArray<Check> {
  return [def, ...(def.checks ?? []).map((check) => check._zod.def)]
}
