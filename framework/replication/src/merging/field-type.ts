import { WrongBuild } from "@lockstep/actor"
import { type Converging, ELEMENT_KINDS, SITE } from "./converging.ts"
import { Kind } from "./kind.ts"
import { keyOf, kindOf, type Place, type PlaceName, Places } from "./places.ts"

/** The kind of a field, followed by the kinds of the values nested in it. */
export type FieldType = ReadonlyArray<Kind>

export function typeOf(value: Converging): FieldType {
  return [kindOf(value[SITE].name), ...value[ELEMENT_KINDS]]
}

/** Such as `ORMap of PNCounter`. Replicas store these names: never change them. */
export function typeName(type: FieldType): string {
  return type
    .map((kind) => NAMES[kind])
    .join(" of ")
    .replace("ORMap of EWFlag", "ORSet") // the two are stored alike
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
  for (const [name, place] of fields.unordered())
    if (name.length === field.length && name.endsWith(field.slice(1)))
      throw new WrongBuild(
        actorType,
        `that this build would misread: \`${keyOf(field) as string}\` changes from ${typeName(storedType(name, place))} to ${typeName(type)}`, // a field's key is its name
        "keep the field as it was, and add a field with a new name",
      )
}

/** Stops at the first match, so a large map of the right type costs no more than a small one. */
function holds(place: Place, type: FieldType, depth: number): boolean {
  if (!(place instanceof Places) || place.isEmpty || depth === type.length) return true
  for (const [name, inner] of place.unordered())
    if (kindOf(name) === type[depth] && holds(inner, type, depth + 1)) return true
  return false
}

function storedType(name: PlaceName, place: Place): FieldType {
  const [first] = place instanceof Places ? place.unordered() : []
  return [kindOf(name), ...(first === undefined ? [] : storedType(...first))]
}
