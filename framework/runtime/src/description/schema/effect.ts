import type { JsonSchema } from "../api.ts"
import * as forms from "./forms.ts"
import type { SchemaWalk } from "./walk.ts"

/**
 * A node of an Effect schema's syntax tree. Each kind has only some of these fields. The application's copy of
 * Effect built the tree, so this file imports none.
 */
export interface EffectNode {
  readonly _tag: string
  readonly annotations?: Annotations
  readonly checks?: ReadonlyArray<Filter>
  readonly encoding?: ReadonlyArray<{
    readonly to: EffectNode
    readonly transformation?: { readonly _tag?: string }
  }>
  readonly context?: { readonly isOptional: boolean }
  readonly literal: unknown
  readonly enums: ReadonlyArray<readonly [string, unknown]>
  readonly types: ReadonlyArray<EffectNode>
  readonly elements: ReadonlyArray<EffectNode>
  readonly rest: ReadonlyArray<EffectNode>
  readonly propertySignatures: ReadonlyArray<{ readonly name: PropertyKey; readonly type: EffectNode }>
  readonly indexSignatures: ReadonlyArray<{ readonly type: EffectNode }>
  readonly typeParameters: ReadonlyArray<EffectNode>
  thunk(): EffectNode
}

interface Filter {
  readonly annotations?: Annotations
  readonly checks?: ReadonlyArray<Filter>
}

interface Annotations {
  readonly description?: unknown
  readonly representation?: {
    readonly id?: string
    readonly payload?: Readonly<Record<string, string>> | null
  }
  toJsonSchema?(input: object): JsonSchema | readonly [JsonSchema, boolean]
}

/** Converts an Effect schema. Effect's own converter describes another JSON form, with a bigint as a string. */
export function fromEffect(node: EffectNode, walk: SchemaWalk): JsonSchema {
  return walk.visit(node, () => {
    const encoded = node.encoding?.at(-1)?.to
    if (encoded !== undefined) {
      // A class keeps the fields from which it is built.
      const isClass = node._tag === "Declaration" && node.encoding?.length === 1 && encoded._tag === "Objects"
      if (isClass) walk.needsWholeSchema = true
      else walk.noteTransform()
      const input = fromEffect(encoded, walk)
      // A middleware, such as `catchDecoding`, can recover from any failure.
      const recovers = node.encoding?.some(({ transformation }) => transformation?._tag === "Middleware")
      return forms.described(
        recovers === true ? walk.withFallback(input) : input,
        node.annotations?.description,
      )
    }
    const checked = (node.checks ?? []).reduce(withFilter, structureOf(node, walk))
    const schema = node.context?.isOptional === true ? forms.optional(checked) : checked
    return forms.described(schema, (node.checks?.at(-1) ?? node).annotations?.description)
  })
}

function structureOf(node: EffectNode, walk: SchemaWalk): JsonSchema {
  const of = (inner: EffectNode): JsonSchema => fromEffect(inner, walk)
  switch (node._tag) {
    case "Literal":
      return forms.literalsOf([node.literal])
    case "Enum":
      return forms.literalsOf(node.enums.map(([, value]) => value))
    case "Union":
      return forms.anyOf(node.types.map(of))
    case "Suspend":
      return of(node.thunk())
    case "Arrays":
      return forms.tupleOf(node.elements.map(of), {
        required: node.elements.filter(({ context }) => context?.isOptional !== true).length,
        rest: node.rest.length === 0 ? undefined : forms.anyOf(node.rest.map(of)),
      })
    case "Objects":
      return forms.objectOf(
        node.propertySignatures.map(({ name, type }) => [String(name), of(type)]),
        node.indexSignatures.length === 0
          ? walk.others
          : forms.anyOf(node.indexSignatures.map(({ type }) => of(type))),
      )
    case "Declaration":
      return declarationOf(node.annotations?.representation?.id, node.typeParameters.map(of))
    default:
      return LEAVES.get(node._tag) ?? forms.ANY
  }
}

function declarationOf(
  id: string | undefined,
  [first = forms.ANY, second = forms.ANY]: ReadonlyArray<JsonSchema>,
): JsonSchema {
  if (id === "effect/schema/ReadonlyMap") return forms.mapOf(first, second)
  if (id === "effect/schema/ReadonlySet") return forms.setOf(first)
  if (id === "effect/schema/Date") return forms.DATE
  return id === "effect/schema/Uint8Array" ? forms.BYTES : forms.ANY
}

function withFilter(schema: JsonSchema, { annotations, checks = [] }: Filter): JsonSchema {
  const { type } = schema
  const { id, payload } = annotations?.representation ?? {}
  if (forms.tagOf(schema) === "$bigint") {
    const [exclusive, inclusive] = [payload?.["exclusiveMinimum"], payload?.["minimum"]]
    if (typeof exclusive === "string") return forms.bigintFrom(BigInt(exclusive) + 1n)
    return inclusive === undefined ? schema : forms.bigintFrom(BigInt(inclusive))
  }
  if (id === "effect/schema/isPattern" && payload)
    return forms.withPattern(schema, { source: payload["source"] ?? "", flags: payload["flags"] ?? "" })
  if (type === undefined || type === "object") return schema
  const converted = annotations?.toJsonSchema?.({ type, schemas: [] }) ?? forms.ANY
  return checks.reduce(
    withFilter,
    forms.withKeywords(schema, Array.isArray(converted) ? converted[0] : converted),
  )
}

const LEAVES: ReadonlyMap<string, JsonSchema> = new Map([
  ["String", { type: "string" }],
  ["TemplateLiteral", { type: "string" }],
  ["Number", { type: "number" }],
  ["Boolean", { type: "boolean" }],
  ["Null", { type: "null" }],
  ["BigInt", forms.BIGINT],
  ["Undefined", forms.UNDEFINED],
  ["Void", forms.UNDEFINED],
  ["Never", forms.NEVER],
])
