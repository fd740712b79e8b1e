import type { StandardSchemaV1 } from "@standard-schema/spec"
import { attempt, type OnSkip, type Validated, type Validator } from "./validator.ts"
import { isZod, zodValidator } from "./zod.ts"

/** Standard Schema does not say whether a schema transforms, so each library is inspected in its own way. */
export function validatorOf(schema: StandardSchemaV1, onSkip: OnSkip): Validator {
  if (isZod(schema)) return zodValidator(schema, onSkip)
  const standard = schema["~standard"]
  const checking = (check: typeof standard.validate, gaps: ReadonlyArray<string> = []): Validator => ({
    validate: (value) => attempt(() => check(value), onSkip) ?? { value },
    gaps,
  })
  const whole = checking((value) => standard.validate(value))
  if (isEffect(schema)) {
    const encoded = [...nodesOf(schema.ast)].filter((node) => Array.isArray(node["encoding"]))
    if (encoded.length === 0) return whole
    const isClassesOnly = encoded.every((node) => node["_tag"] === "Declaration")
    return checking((value) => make(schema, value), isClassesOnly ? [] : ["a transformation"])
  }
  if (standard.vendor === "valibot")
    return [...nodesOf(schema)].some(isCallerOnly)
      ? unchecked("a Valibot schema that transforms, is lazy or is asynchronous")
      : whole
  return unchecked(`a schema of ${JSON.stringify(standard.vendor)}, which may transform`)
}

function unchecked(gap: string): Validator {
  return { validate: (value) => ({ value }), gaps: [gap] }
}

interface EffectSchema {
  readonly ast: object
  /** Checks the decoded side of the schema, and throws if it does not fit. */
  make(value: unknown): unknown
}

function isEffect(schema: StandardSchemaV1): schema is StandardSchemaV1 & EffectSchema {
  return schema["~standard"].vendor === "effect" && "ast" in schema && "make" in schema
}

function make(schema: EffectSchema, value: unknown): Validated {
  try {
    return { value: schema.make(value) }
  } catch (cause) {
    return { issues: [{ message: cause instanceof Error ? cause.message : "it does not fit its schema" }] }
  }
}

function isCallerOnly({ kind, type, async }: SchemaNode): boolean {
  const isTypeOnly = type === "brand" || type === "flavor" || type === "readonly"
  return async === true || type === "lazy" || (kind === "transformation" && !isTypeOnly)
}

type SchemaNode = Readonly<Record<string, unknown>>

/** A recursive schema that a function builds anew at each level has no end. */
const NODES_MAX = 100_000

/** All objects that a schema description is made of, including the targets of Effect's `suspend`. */
function nodesOf(root: object): ReadonlySet<SchemaNode> {
  const nodes = new Set([root as SchemaNode]) // any object can be read by name
  for (const node of nodes) {
    if (nodes.size > NODES_MAX) break
    const { thunk } = node
    const children: ReadonlyArray<unknown> = [...Object.values(node), typeof thunk === "function" && thunk()]
    for (const child of children)
      if (typeof child === "object" && child !== null) nodes.add(child as SchemaNode) // as above
  }
  return nodes
}
