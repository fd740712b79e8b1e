import { Unsupported } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import { WrongBuild } from "./migration.ts"
import { EncodedActor, type ActorDecodedFromRow, FrozenActor, encodeActorRow } from "./row.ts"
import { constructActor } from "./user-code.ts"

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
  const { actor, answers } = new EncodedActor(row).activate(definition, { runs: 1 })
  const missing = requiredFields(definition).filter((name) => !Object.hasOwn(actor, name))
  if (missing.length === 0 || actor instanceof FrozenActor) return { actor, answers, row }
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
  return { actor, answers, row: completed instanceof Unsupported ? row : completed }
}

const REQUIRED = new WeakMap<ActorDefinition, ReadonlyArray<string>>()
/** Matches `delete this[name]`, or `this` passed to other code, which could delete any field. */
const DELETES_ANY = /\bdelete\s+this\s*\[|[(,=]\s*this\s*[,);\n]/
const DELETES_FIELD = /\bdelete\s+this\.([\p{ID_Continue}$]+)(?![\p{ID_Continue}$.[])/gu

/**
 * Returns the names of the fields that every actor of the class must have. A field is required if it has an
 * initial value and the class's code never deletes the field. The second condition prevents a deliberately
 * deleted field from reappearing when an actor is loaded.
 */
export function requiredFields(definition: ActorDefinition): ReadonlyArray<string> {
  const known = REQUIRED.get(definition)
  if (known !== undefined) return known
  let source = ""
  for (let at: unknown = definition.actorClass; typeof at === "function"; at = Object.getPrototypeOf(at))
    source += Function.prototype.toString.call(at)
  const deleted = new Set([...source.matchAll(DELETES_FIELD)].map(([, name]) => name))
  const fresh = DELETES_ANY.test(source) ? {} : constructActor(definition)
  const required = Object.entries(fresh).flatMap(([name, value]) =>
    value === undefined || deleted.has(name) ? [] : name,
  )
  REQUIRED.set(definition, required)
  return required
}
