import { type ActorDefinition, newActor, WrongBuild } from "@lockstep/actor"
import { type Converging, ELEMENT_KINDS, SITE } from "./converging.ts"
import { Document } from "./document.ts"
import { Kind } from "./kind.ts"
import { keyOf, kindOf, type Place, type PlaceName, Places } from "./places.ts"

/** The kind of a field, followed by the kinds of the values nested in it. */
export type FieldType = ReadonlyArray<Kind>

export function typeOf(value: Converging): FieldType {
  return [kindOf(value[SITE].name), ...value[ELEMENT_KINDS]]
}

/** Formats a field type, such as `ORMap of PNCounter`. Replicas store these names, so never change them. */
export function typeName(type: FieldType): string {
  return type
    .map((kind) => NAMES[kind])
    .join(" of ")
    .replace("ORMap of EWFlag", "ORSet") // both have the same stored form
}

const NAMES: Readonly<Record<Kind, string>> = {
  [Kind.Counter]: "PNCounter",
  [Kind.Flag]: "EWFlag",
  [Kind.LastWrite]: "LWWRegister",
  [Kind.MultiValue]: "MVRegister",
  [Kind.Map]: "ORMap",
  [Kind.Updates]: "YDoc",
}

/** Throws WrongBuild if the field would read as empty only because its data is stored as another type. */
export function checkStoredType(actorType: string, fields: Places, field: PlaceName, type: FieldType): void {
  const own = fields.get(field)
  if (own !== undefined && holds(own, type, 1)) return
  for (const [name, place] of fields.entries())
    if (name.length === field.length && name.endsWith(field.slice(1)))
      throw retyped(actorType, fieldName(name), { from: storedType(name, place), to: type })
}

/**
 * Throws WrongBuild if no actor has data for a declared field, while some have data that the class cannot
 * read: under the same name with another type, or with the same type under an undeclared name.
 */
export function checkStoredFields(definition: ActorDefinition, rows: Iterable<Uint8Array>): void {
  const fresh = newActor(definition.actorClass)
  const unseen = new Map(Object.entries(fresh).map(([field, value]) => [field, typeOf(value)]))
  const stored = new Map<string, FieldType>()
  for (const row of rows) {
    for (const [name, place] of Document.decode(row).fields.entries()) {
      const field = fieldName(name)
      const type = unseen.get(field)
      if (type?.[0] === kindOf(name) && holds(place, type, 1)) unseen.delete(field)
      else stored.set(field, storedType(name, place))
    }
    if (unseen.size === 0) return
  }
  for (const [field, to] of unseen)
    for (const [other, from] of stored) {
      if (other === field) throw retyped(definition.type, field, { from, to })
      if (!Object.hasOwn(fresh, other) && typeName(from) === typeName(to))
        throw new WrongBuild(
          definition.type,
          `that this build would misread: field \`${other}\` was removed, and the new field \`${field}\` would not have its data`,
          "keep the old field next to the new one and read both, or remove it in a later deployment",
        )
    }
}

function retyped(actorType: string, field: string, types: Record<"from" | "to", FieldType>): WrongBuild {
  return new WrongBuild(
    actorType,
    `that this build would misread: field \`${field}\` changed from ${typeName(types.from)} to ${typeName(types.to)}`,
    "keep the field's old type, and add a field with a new name",
  )
}

function fieldName(name: PlaceName): string {
  return keyOf(name) as string // top-level keys are field names
}

/**
 * Whether a node's content has the given type. Stops at the first match, so a large map of the right type
 * costs no more than a small one.
 */
function holds(place: Place, type: FieldType, depth: number): boolean {
  if (!(place instanceof Places) || place.isEmpty || depth === type.length) return true
  return (
    place.tree.find(([name, inner]) => kindOf(name) === type[depth] && holds(inner, type, depth + 1)) !==
    undefined
  )
}

function storedType(name: PlaceName, place: Place): FieldType {
  const [first] = place instanceof Places ? place.entries() : []
  return [kindOf(name), ...(first === undefined ? [] : storedType(...first))]
}
