import type { JsonSchema } from "../api.ts"
import * as forms from "./forms.ts"
import type { SchemaWalk } from "./walk.ts"

/** A Valibot schema, or an action in a schema's pipe. Each kind has only some of these fields. */
export interface ValibotNode extends Readonly<Record<"wrapped" | "item" | "key" | "value", ValibotNode>> {
  readonly kind: string
  readonly type: string
  readonly async?: boolean
  readonly pipe?: ReadonlyArray<ValibotNode>
  readonly entries: Readonly<Record<string, ValibotNode>>
  readonly items: ReadonlyArray<ValibotNode>
  readonly options: ReadonlyArray<ValibotNode>
  readonly rest?: ValibotNode
  readonly fallback?: unknown
  readonly literal: unknown
  readonly class: unknown
  readonly requirement: unknown
  readonly description: unknown
  getter(input: unknown): ValibotNode
}

/** Converts a Valibot schema. Valibot's converter is a separate package, which an application need not have. */
export function fromValibot(node: ValibotNode, walk: SchemaWalk): JsonSchema {
  return walk.visit(node, () => {
    if (node.async === true) walk.isAsynchronous = true
    const schema =
      pipeOf(node, walk) ??
      containerOf(node, walk) ??
      wrapperOf(node, walk) ??
      forms.instanceOf(node.class, walk.values) ??
      leafOf(node)
    return node.fallback === undefined ? schema : walk.withFallback(schema)
  })
}

function pipeOf(node: ValibotNode, walk: SchemaWalk): JsonSchema | undefined {
  const [first, ...actions] = node.pipe ?? []
  if (first === undefined) return undefined
  let schema = fromValibot(first, walk)
  let isInput = !transforms(first)
  for (const action of actions) {
    if (transforms(action)) {
      walk.noteTransform()
      isInput = false // later actions check the transformed value
    }
    walk.mayHideInput ||= action.kind === "schema"
    if (action.kind === "schema") fromValibot(action, walk) // its parts may transform
    else if (action.type === "description") schema = forms.described(schema, action.description)
    else if (isInput) schema = withAction(schema, action)
  }
  return schema
}

function transforms({ kind, type, pipe = [] }: ValibotNode): boolean {
  return (kind === "transformation" && !TYPE_ONLY.has(type)) || pipe.some(transforms)
}

function containerOf(node: ValibotNode, walk: SchemaWalk): JsonSchema | undefined {
  const of = (inner: ValibotNode): JsonSchema => fromValibot(inner, walk)
  const rest = node.type.startsWith("loose_") ? forms.ANY : node.rest && of(node.rest)
  switch (node.type) {
    case "object":
    case "strict_object":
    case "loose_object":
    case "object_with_rest":
      return forms.objectOf(
        Object.entries(node.entries).map(([name, field]) => [name, of(field)]),
        rest ?? (node.type === "object" ? walk.others : "closed"),
      )
    case "tuple":
    case "strict_tuple":
    case "loose_tuple":
    case "tuple_with_rest": {
      const items = node.items.map(of)
      return forms.tupleOf(items, {
        required: items.findLastIndex((item) => !forms.admitsUndefined(item)) + 1,
        rest,
      })
    }
    case "record":
      of(node.key) // it may transform
      return forms.objectOf([], of(node.value))
    case "array":
      return { type: "array", items: of(node.item) }
    case "set":
      return forms.setOf(of(node.value))
    case "map":
      return forms.mapOf(of(node.key), of(node.value))
    case "union":
    case "variant":
      return forms.anyOf(node.options.map(of))
    case "intersect":
      return walk.intersection(() => node.options.map(of))
    default:
      return undefined
  }
}

function wrapperOf(node: ValibotNode, walk: SchemaWalk): JsonSchema | undefined {
  const of = (inner: ValibotNode): JsonSchema => fromValibot(inner, walk)
  switch (node.type) {
    case "optional":
    case "exact_optional":
    case "undefinedable":
      return forms.optional(of(node.wrapped))
    case "nullable":
      return forms.nullable(of(node.wrapped))
    case "nullish":
      return forms.optional(forms.nullable(of(node.wrapped)))
    case "non_nullable":
      return of(node.wrapped)
    case "non_optional":
    case "non_nullish":
      return forms.withoutUndefined(of(node.wrapped))
    case "lazy":
      walk.needsWholeSchema = true // replicas otherwise skip a lazy schema
      // A getter that takes the input chooses a schema for each value.
      if (node.getter.length === 0 && node.async !== true) return of(node.getter(undefined))
      walk.isIncomplete = true
      return forms.ANY
    default:
      return undefined
  }
}

function leafOf(node: ValibotNode): JsonSchema {
  if (node.type === "literal") return forms.literalsOf([node.literal])
  if (node.type === "picklist" || node.type === "enum") return forms.literalsOf(node.options)
  if (node.type === "instance" && node.class === Date) return forms.DATE
  if (node.type === "instance" && node.class === Uint8Array) return forms.BYTES
  return LEAVES.get(node.type) ?? forms.ANY
}

function withAction(schema: JsonSchema, { type, requirement }: ValibotNode): JsonSchema {
  if (requirement instanceof RegExp) return forms.withPattern(schema, requirement)
  if (
    typeof requirement === "bigint" &&
    forms.tagOf(schema) === "$bigint" &&
    (type === "min_value" || type === "gt_value")
  )
    return forms.bigintFrom(type === "gt_value" ? requirement + 1n : requirement)
  if (type === "integer" || type === "safe_integer") return forms.withKeywords(schema, { type: "integer" })
  const value = type === "non_empty" ? 1 : requirement
  if (typeof value !== "number") return schema
  const keywords = (KEYWORDS.get(type) ?? []).map((keyword) =>
    schema["type"] === "array" ? keyword.replace("Length", "Items") : keyword,
  )
  return forms.withKeywords(schema, Object.fromEntries(keywords.map((keyword) => [keyword, value])))
}

const TYPE_ONLY: ReadonlySet<string> = new Set(["brand", "flavor", "readonly"])

const KEYWORDS: ReadonlyMap<string, ReadonlyArray<string>> = new Map([
  ["min_value", ["minimum"]],
  ["max_value", ["maximum"]],
  ["gt_value", ["exclusiveMinimum"]],
  ["lt_value", ["exclusiveMaximum"]],
  ["multiple_of", ["multipleOf"]],
  ["non_empty", ["minLength"]],
  ["min_length", ["minLength"]],
  ["max_length", ["maxLength"]],
  ["length", ["minLength", "maxLength"]],
])

const LEAVES: ReadonlyMap<string, JsonSchema> = new Map([
  ["string", { type: "string" }],
  ["number", { type: "number" }],
  ["boolean", { type: "boolean" }],
  ["null", { type: "null" }],
  ["bigint", forms.BIGINT],
  ["date", forms.DATE],
  ["undefined", forms.UNDEFINED],
  ["void", forms.UNDEFINED],
  ["never", forms.NEVER],
])
