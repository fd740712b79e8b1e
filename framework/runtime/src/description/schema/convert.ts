import { type ActorMethod, requestOptionsOf } from "@lockstep/actor"
import { NO_VALUES, type ValueClasses } from "@lockstep/core"
import type { JsonSchema } from "../api.ts"
import { type EffectNode, fromEffect } from "./effect.ts"
import * as forms from "./forms.ts"
import { fromValibot, type ValibotNode } from "./valibot.ts"
import { SchemaWalk } from "./walk.ts"
import { fromZod, type ZodSchema } from "./zod.ts"

type StandardSchema = NonNullable<ActorMethod["returns"]>

export interface ArgumentSchema {
  readonly schema: JsonSchema
  readonly isOptional: boolean
  /** Whether the replicas must run the whole schema on a value that no typed client has validated. */
  readonly needsWholeSchema: boolean
}

/**
 * Describes the input of an argument's schema. A typed client runs the schema and sends its output. Any other
 * caller sends the input, and asks the replicas to run the schema if they could not check the value otherwise.
 */
export function argumentSchemaOf(standard: StandardSchema, values: ValueClasses = NO_VALUES): ArgumentSchema {
  const walk = new SchemaWalk("argument", values)
  const schema = convert(standard, walk)
  const isOptional = forms.admitsUndefined(schema)
  // Replicas cannot wait, and the method must not receive a value that has missed a part of its schema.
  if (walk.isAsynchronous) return { schema: TYPED_ONLY, isOptional, needsWholeSchema: true }
  return {
    schema: walk.finish(forms.withoutUndefined(schema)),
    isOptional,
    needsWholeSchema: walk.needsWholeSchema,
  }
}

/** Describes the input of a `returns` schema, which is the result as replicas send it. */
export function resultSchemaOf(standard: StandardSchema, values: ValueClasses = NO_VALUES): JsonSchema {
  const walk = new SchemaWalk("result", values)
  const schema = walk.finish(convert(standard, walk))
  return {
    ...schema,
    ...(walk.isIncomplete && { "x-incomplete": true }),
    ...(walk.mayHideInput && { "x-transforms": true }),
  }
}

/** Describes a type that the compiler has recorded in decorator metadata. */
export function schemaOfDesignType(type: unknown, values: ValueClasses): JsonSchema {
  return (typeof type === "function" && DESIGN_TYPES.get(type)) || forms.instanceOf(type, values) || forms.ANY
}

function convert(standard: StandardSchema, walk: SchemaWalk): JsonSchema {
  const { vendor } = standard["~standard"]
  const request = requestOptionsOf(standard)
  if (request !== undefined) return fromRequest(request.headers, walk)
  try {
    if ("_zod" in standard) return fromZod(standard as unknown as ZodSchema, walk) // only Zod 4 has this field
    if (vendor === "effect" && "ast" in standard) return fromEffect(standard.ast as EffectNode, walk) // by its vendor
    if (vendor === "valibot") return fromValibot(standard as unknown as ValibotNode, walk) // by its vendor
    return fromOtherLibrary(standard, walk)
  } catch {
    // The library's internals differ from the known ones, or its converter refuses the schema.
    walk.needsWholeSchema = walk.isIncomplete = true
    return forms.ANY
  }
}

function fromRequest(names: ReadonlyArray<string>, walk: SchemaWalk): JsonSchema {
  walk.noteTransform()
  const headers = forms.objectOf(
    names.map((name) => [name, forms.optional({ type: "string" })]),
    "closed",
  )
  return forms.objectOf(Object.entries({ body: forms.BYTES, headers }), "closed")
}

/** Uses Standard JSON Schema, if the library implements it. */
function fromOtherLibrary({ "~standard": standard }: StandardSchema, walk: SchemaWalk): JsonSchema {
  walk.needsWholeSchema = true
  const probe = standard.validate(undefined)
  if (probe instanceof Promise) {
    walk.isAsynchronous = true
    probe.catch(() => undefined)
  }
  const { jsonSchema }: ZodSchema["~standard"] = standard as object // the field is optional
  const text = JSON.stringify(jsonSchema?.input({ target: "draft-2020-12" }) ?? {})
  // References are relative to a root that the description does not keep.
  const hasReferences = text.includes('"$ref":')
  walk.isIncomplete = hasReferences || jsonSchema === undefined
  if (hasReferences) return forms.ANY
  walk.mayHideInput = jsonSchema !== undefined && outputTextOf(jsonSchema) !== text
  const { $schema: _, $id: __, ...schema }: JsonSchema = JSON.parse(text)
  return probe instanceof Promise || probe.issues !== undefined ? schema : forms.optional(schema)
}

/** Returns undefined if the library cannot describe a schema's output, as for a transform. */
function outputTextOf(converter: {
  input(options: object): JsonSchema
  output?(options: object): JsonSchema
}): string | undefined {
  try {
    return JSON.stringify(converter.output?.({ target: "draft-2020-12" }))
  } catch {
    return undefined
  }
}

const TYPED_ONLY: JsonSchema = {
  ...forms.NEVER,
  description: "has an asynchronous check or transform, which only a client with the class's code can run",
}

const DESIGN_TYPES: ReadonlyMap<unknown, JsonSchema> = new Map<unknown, JsonSchema>([
  [Number, { type: "number" }],
  [String, { type: "string" }],
  [Boolean, { type: "boolean" }],
  [BigInt, forms.BIGINT],
  [Date, forms.DATE],
  [Uint8Array, forms.BYTES],
  [Array, { type: "array" }],
  [Set, forms.setOf(forms.ANY)],
  [Map, forms.mapOf(forms.ANY, forms.ANY)],
])
