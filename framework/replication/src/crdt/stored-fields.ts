import { type ActorDefinition, newActor, WrongBuild } from "@lockstep/actor"
import { type Crdt, NESTED_NODE_KINDS_SYMBOL, NODE_REF_SYMBOL } from "./crdt.ts"
import { COUNTER_RESETS, resetsOf } from "./counter-reset.ts"
import { CrdtDocument } from "./document.ts"
import { NodeKind } from "./node-kind.ts"
import { nodeKeyOf, nodeKindOf, type CrdtNode, type NodeName, MapNode } from "./map-node.ts"

/**
 * The type of a CRDT field as a list of node kinds, outermost first. For example, an `ORMap` of `PNCounter`
 * is `[Map, Counter]`.
 */
export type FieldType = ReadonlyArray<NodeKind>

export function fieldTypeOf(value: Crdt): FieldType {
  return [nodeKindOf(value[NODE_REF_SYMBOL].name), ...value[NESTED_NODE_KINDS_SYMBOL]]
}

/** Formats a field type, such as `ORMap of PNCounter`. Replicas store these names, so never change them. */
export function fieldTypeName(type: FieldType): string {
  return type
    .map((kind) => NAMES[kind])
    .join(" of ")
    .replace("ORMap of EWFlag", "ORSet") // both have the same stored form
}

const NAMES: Readonly<Record<NodeKind, string>> = {
  [NodeKind.Counter]: "PNCounter",
  [NodeKind.Flag]: "EWFlag",
  [NodeKind.LastWrite]: "LWWRegister",
  [NodeKind.MultiValue]: "MVRegister",
  [NodeKind.Map]: "ORMap",
  [NodeKind.Updates]: "YDoc",
}

/**
 * Throws WrongBuild if an actor's stored data for `field` has a different CRDT type than the class declares.
 * Without this check, the field would silently read as empty.
 */
export function checkFieldTypeMatchesStoredData(
  actorType: string,
  fields: MapNode,
  field: NodeName,
  type: FieldType,
): void {
  const own = fields.get(field)
  if (own !== undefined && matchesType(own, type, 1)) return
  for (const [name, node] of fields.entries())
    if (name.length === field.length && name.endsWith(field.slice(1)))
      throw typeChangedError(actorType, fieldName(name), { from: storedType(name, node), to: type })
}

/**
 * Checks that no field of the actor class was renamed or given a new type since the actors in `rows` were
 * stored. First finds the declared fields for which no stored actor has data of the declared type. Throws
 * WrongBuild for such a field in two cases:
 *
 * - Stored data has the field's name but another type, so the type was changed.
 * - Stored data has the field's type under an undeclared name, so the field was probably renamed.
 */
export function checkClassMatchesStoredFields(definition: ActorDefinition, rows: Iterable<Uint8Array>): void {
  const fresh = newActor(definition.actorClass)
  const unseen = new Map(Object.entries(fresh).map(([field, value]) => [field, fieldTypeOf(value)]))
  const stored = new Map<string, FieldType>()
  for (const row of rows) {
    const { fields } = CrdtDocument.decode(row)
    const counters = resetsOf(fields)
      .entries()
      .filter(([name]) => nodeKindOf(name) === NodeKind.Counter)
    for (const [name, node] of [...fields.with(COUNTER_RESETS, undefined).entries(), ...counters]) {
      const field = fieldName(name)
      const type = unseen.get(field)
      if (type?.[0] === nodeKindOf(name) && matchesType(node, type, 1)) unseen.delete(field)
      else stored.set(field, storedType(name, node))
    }
    if (unseen.size === 0) return
  }
  for (const [field, to] of unseen)
    for (const [other, from] of stored) {
      if (other === field) throw typeChangedError(definition.type, field, { from, to })
      if (!Object.hasOwn(fresh, other) && fieldTypeName(from) === fieldTypeName(to))
        throw new WrongBuild(
          definition.type,
          `whose stored field \`${other}\` is missing from the class in this build. The class has a new field \`${field}\` of the same type, which looks like a rename, but a rename would lose the stored data`,
          "to rename a field, declare both the old and the new field, and read from both. To discard the old field's data, deploy both fields first, and remove the old field after the new field has been written",
        )
    }
}

function typeChangedError(
  actorType: string,
  field: string,
  types: Record<"from" | "to", FieldType>,
): WrongBuild {
  return new WrongBuild(
    actorType,
    `whose field \`${field}\` is stored as ${fieldTypeName(types.from)}, but this build declares the field as ${fieldTypeName(types.to)} and would misread the data`,
    "restore the field's previous type, and add a separate field for the new type",
  )
}

function fieldName(name: NodeName): string {
  return nodeKeyOf(name) as string // top-level keys are field names
}

/**
 * Returns whether the content of `node` has the CRDT type `type`. A map matches as soon as one child matches,
 * so checking a large map of the right type costs no more than checking a small map.
 */
function matchesType(node: CrdtNode, type: FieldType, depth: number): boolean {
  if (!(node instanceof MapNode) || node.isEmpty || depth === type.length) return true
  return (
    node.tree.find(
      ([name, inner]) => nodeKindOf(name) === type[depth] && matchesType(inner, type, depth + 1),
    ) !== undefined
  )
}

function storedType(name: NodeName, node: CrdtNode): FieldType {
  const [first] = node instanceof MapNode ? node.entries() : []
  return [nodeKindOf(name), ...(first === undefined ? [] : storedType(...first))]
}
