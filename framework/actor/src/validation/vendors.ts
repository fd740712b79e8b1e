import type { ValueForm } from "@lockstep/core"
import type { StandardSchemaV1 } from "@standard-schema/spec"
import { requestOptionsOf } from "../http-request.ts"
import { rethrowOverflow } from "../values.ts"
import {
  runCustomSchemaCheck,
  type SchemaCheckSkippedCallback,
  type ValidationResult,
  type ArgumentValidator,
} from "./validator.ts"
import { isZod, zodOnlyChecks, zodValidator } from "./zod.ts"

/**
 * Creates the validator that replicas use for an argument schema. The validator must skip the schema's
 * transforms. The Standard Schema interface does not expose them, so this function has separate code for Zod,
 * Effect and Valibot.
 */
export function validatorOf(
  schema: StandardSchemaV1,
  onSkip: SchemaCheckSkippedCallback,
  form: ValueForm,
): ArgumentValidator {
  if (isZod(schema)) return zodValidator(schema, onSkip, form)
  const standard = schema["~standard"]
  const checking = (
    check: typeof standard.validate,
    gaps: ReadonlyArray<string> = [],
  ): ArgumentValidator => ({
    validate: (value) => runCustomSchemaCheck(() => check(value), onSkip) ?? { value },
    gaps,
  })
  const whole = checking((value) => standard.validate(value))
  if (requestOptionsOf(schema) !== undefined) return whole
  if (isEffect(schema)) {
    const encoded = [...nodesOf(schema.ast)].filter((node) => Array.isArray(node["encoding"]))
    if (encoded.length === 0) return whole
    const isClassesOnly = encoded.every((node) => node["_tag"] === "Declaration")
    return checking((value) => make(schema, value, form), isClassesOnly ? [] : ["a transformation"])
  }
  if (standard.vendor === "valibot")
    return [...nodesOf(schema)].some(isCallerOnly)
      ? unchecked("a Valibot schema that transforms its input, is lazy or is asynchronous")
      : whole
  return unchecked(
    `a schema from the library ${JSON.stringify(standard.vendor)}, because such a schema may transform its input`,
  )
}

/** Whether a schema is known to leave its input as it is, apart from dropping unknown properties. */
export function onlyChecks(schema: StandardSchemaV1): boolean {
  if (schema?.["~standard"] === undefined || requestOptionsOf(schema) !== undefined) return false
  if (isZod(schema)) return zodOnlyChecks(schema)
  if (isEffect(schema)) return ![...nodesOf(schema.ast)].some((node) => Array.isArray(node["encoding"]))
  if (schema["~standard"].vendor !== "valibot") return false
  return ![...nodesOf(schema)].some(
    (node) => isCallerOnly(node) || node["default"] !== undefined || "fallback" in node,
  )
}

function unchecked(gap: string): ArgumentValidator {
  return { validate: (value) => ({ value }), gaps: [gap] }
}

interface EffectSchema {
  readonly ast: object
  /** Validates a value against the schema's decoded type. Throws if it does not match. */
  make(value: unknown): unknown
}

function isEffect(schema: StandardSchemaV1): schema is StandardSchemaV1 & EffectSchema {
  return schema["~standard"].vendor === "effect" && "ast" in schema && "make" in schema
}

function make(schema: EffectSchema, value: unknown, form: ValueForm): ValidationResult {
  try {
    return { value: schema.make(value) }
  } catch (cause) {
    rethrowOverflow(cause, form)
    return {
      issues: [{ message: cause instanceof Error ? cause.message : "the value does not match the schema" }],
    }
  }
}

function isCallerOnly({ kind, type, async }: SchemaNode): boolean {
  const isTypeOnly = type === "brand" || type === "flavor" || type === "readonly"
  return async === true || type === "lazy" || (kind === "transformation" && !isTypeOnly)
}

type SchemaNode = Readonly<Record<string, unknown>>

/**
 * Maximum number of objects to visit when inspecting a schema. Without a limit, a recursive schema that
 * creates new objects at every level would be traversed forever.
 */
const NODES_MAX = 100_000

/** Returns all objects in a schema's description, including the targets of Effect's `suspend`. */
function nodesOf(root: object): ReadonlySet<SchemaNode> {
  const nodes = new Set([root as SchemaNode]) // any object can be indexed
  for (const node of nodes) {
    if (nodes.size > NODES_MAX) break
    const { thunk } = node
    const children: ReadonlyArray<unknown> = [...Object.values(node), typeof thunk === "function" && thunk()]
    for (const child of children)
      if (typeof child === "object" && child !== null) nodes.add(child as SchemaNode) // any object can be indexed
  }
  return nodes
}
