import { Unsupported } from "@lockstep/core"
import type { AnyNode } from "acorn"
import type { ActorDefinition } from "./actor-class.ts"
import { WrongBuild } from "./migration.ts"
import { EncodedActor, type ActorDecodedFromRow, FrozenActor, encodeActorRow } from "./row.ts"
import { constructActor } from "./user-code.ts"
import { classMembersOf, isConstructor, nameOf, nodesIn } from "./workflow/function-source.ts"

/**
 * Decodes a stored actor (`row`) on a primary replica. The class may have gained fields since the row was
 * written. This function gives those fields their initial values, both in the instance and in the returned
 * `row`.
 *
 * Lockstep normally rejects code that adds fields without raising the class version. This function covers the
 * case in which that check was impossible because no description of the old class existed.
 *
 * Throws WrongBuild if the row both lacks a field and has an unknown field, which suggests a rename.
 */
export function decodeActorAddingMissingFields(
  definition: ActorDefinition,
  row: Uint8Array,
): ActorDecodedFromRow & { readonly row: Uint8Array } {
  const { type, version } = definition
  const { actor, answers, treesBefore } = new EncodedActor(row).activate(definition, { runs: 1 })
  const missing = requiredFields(definition).filter((name) => !Object.hasOwn(actor, name))
  if (missing.length === 0 || actor instanceof FrozenActor) return { actor, answers, treesBefore, row }
  const fresh = constructActor(definition)
  const undeclared = Object.keys(actor).find((name) => !Object.hasOwn(fresh, name))
  if (undeclared !== undefined)
    throw new WrongBuild(
      type,
      `at version ${version}, but this build adds \`${missing[0]}\` and removes \`${undeclared}\` without raising the class's version`,
      `set the class's version to ${version + 1}, and add a migration that converts version ${version} state to the new fields`,
    )
  for (const name of missing) Reflect.set(actor, name, Reflect.get(fresh, name))
  const completed = encodeActorRow(version, { actor, answers }, definition.values.wire)
  return { actor, answers, treesBefore, row: completed instanceof Unsupported ? row : completed }
}

const REQUIRED = new WeakMap<ActorDefinition, ReadonlyArray<string>>()

/**
 * Returns the names of the fields that every actor of the class must have. A field is required if it has an
 * initial value and the class's code never deletes the field. The second condition prevents a deliberately
 * deleted field from reappearing when an actor is loaded.
 */
export function requiredFields(definition: ActorDefinition): ReadonlyArray<string> {
  const known = REQUIRED.get(definition)
  if (known !== undefined) return known
  const deleted = new Set(classMembersOf(definition.actorClass).flatMap(({ node }) => fieldsDeletedBy(node)))
  const fresh = deleted.has(ANY_FIELD) ? {} : constructActor(definition)
  const required = Object.entries(fresh).flatMap(([name, value]) =>
    value === undefined || deleted.has(name) ? [] : name,
  )
  REQUIRED.set(definition, required)
  return required
}

const ANY_FIELD = Symbol("any field")

/**
 * `delete this[name]` may delete any field, and so may other code that is given `this`. Only methods count, because
 * compilers pass `this` to their own helpers in constructors and static blocks.
 */
function fieldsDeletedBy(member: AnyNode): ReadonlyArray<string | typeof ANY_FIELD> {
  if (member.type !== "MethodDefinition" || isConstructor(member)) return []
  return nodesIn(member).flatMap((node) => {
    if (valuesPassedBy(node).some((value) => value?.type === "ThisExpression")) return ANY_FIELD
    const target = node.type === "UnaryExpression" && node.operator === "delete" ? node.argument : undefined
    if (target?.type !== "MemberExpression" || target.object.type !== "ThisExpression") return []
    return target.computed ? ANY_FIELD : (nameOf(target.property) ?? [])
  })
}

function valuesPassedBy(node: AnyNode): ReadonlyArray<AnyNode | null | undefined> {
  if (node.type === "CallExpression" || node.type === "NewExpression") return node.arguments
  if (node.type === "ArrayExpression") return node.elements
  if (node.type === "VariableDeclarator") return [node.init]
  return node.type === "AssignmentExpression" || node.type === "AssignmentPattern" ? [node.right] : []
}
