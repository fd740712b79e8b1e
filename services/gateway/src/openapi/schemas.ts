import type { Json, JsonSchema } from "lockstep/dynamic"
import { isSchema } from "../query-form.ts"
import { claim, pascalCase } from "./names.ts"
import { portableDefinitionOf, portableSchemaOf } from "./portable.ts"

/** The named schemas of a document. Code generators name their types after them. */
export class Schemas {
  readonly all: Record<string, Json>
  readonly #taken: Set<string>

  constructor(common: Readonly<Record<string, Json>>) {
    this.all = { ...common }
    this.#taken = new Set(Object.keys(common).map((name) => name.toLowerCase()))
  }

  /** Adds a schema, and returns a reference to it. */
  add(name: string, schema: JsonSchema): JsonSchema {
    const unique = claim(pascalCase(name), this.#taken)
    this.all[unique] = schema
    return { $ref: `#/components/schemas/${unique}` }
  }

  /** Returns a schema that is valid inside the document: its `$defs` become named schemas that start with `owner`. */
  embed(owner: string, described: JsonSchema): JsonSchema {
    const { $defs, ...schema } = portableSchemaOf(described)
    if (!isSchema($defs)) return schema
    // Generators number the members of a union, so a name that ends in a number could collide with one.
    const names = new Map(
      Object.keys($defs).map((name) => [name, claim(pascalCase(owner), this.#taken, "Node")]),
    )
    const relink = (json: JsonSchema): JsonSchema =>
      JSON.parse(JSON.stringify(json), (key, value: unknown) => {
        const name = key === "$ref" && typeof value === "string" && names.get(definitionNameOf(value))
        return typeof name === "string" ? `#/components/schemas/${name}` : value
      })
    for (const [name, unique] of names) {
      const definition = portableDefinitionOf(isSchema($defs[name]) ? $defs[name] : {}, name)
      this.all[unique] = this.#withNamedObjects(unique, relink(definition))
    }
    return relink(schema)
  }

  /** Names the objects of a union, because some generators follow a recursion only through a named object. */
  #withNamedObjects(owner: string, schema: JsonSchema): JsonSchema {
    const { anyOf } = schema
    if (!Array.isArray(anyOf)) return schema
    const members = anyOf
      .filter(isSchema)
      .map((one) => (one["type"] === "object" ? this.add(`${owner} object`, one) : one))
    return { ...schema, anyOf: members }
  }
}

/** The responses that a result's schema allows. */
export interface ResultForms {
  /** The schema of a 200 response. Undefined if the method returns nothing. */
  readonly body: JsonSchema | undefined
  /** Whether the method may return undefined, which is a 204 response. */
  readonly mayBeEmpty: boolean
}

export function resultFormsOf(schema: JsonSchema): ResultForms {
  if (isUndefinedForm(schema)) return { body: undefined, mayBeEmpty: true }
  const { anyOf, ...rest } = schema
  if (!Array.isArray(anyOf)) return { body: schema, mayBeEmpty: isUnconstrained(schema) }
  const forms = (anyOf as ReadonlyArray<Json>) // Array.isArray widens it
    .filter(isSchema)
    .map(resultFormsOf)
  const bodies = forms.map(({ body }) => body).filter((body) => body !== undefined)
  const body = bodies.length === 1 ? { ...rest, ...bodies[0] } : { ...rest, anyOf: bodies }
  return {
    body: bodies.length === 0 ? undefined : body,
    mayBeEmpty: forms.some(({ mayBeEmpty }) => mayBeEmpty),
  }
}

/** Whether a schema says nothing about the type of its values. */
export function isUnconstrained(schema: JsonSchema): boolean {
  return !["type", "enum", "const", "anyOf"].some((keyword) => keyword in schema)
}

function isUndefinedForm({ properties }: JsonSchema): boolean {
  return isSchema(properties) && Object.keys(properties).join() === "$undefined"
}

function definitionNameOf(reference: string): string {
  return reference
    .replace(/^#\/\$defs\//, "")
    .replaceAll("~1", "/")
    .replaceAll("~0", "~")
}
