import { encode, Unsupported } from "@lockstep/core"
import { type ActorDefinition, checkFieldsArePlainData, DefinitionError, newActor } from "@lockstep/actor"
import { hasNestedCrdtProperty, isCrdt, NODE_REF_SYMBOL } from "./crdt.ts"

/** Description of an invalid field, and how to fix it. */
type FieldProblem = readonly [problem: string, remedy: string]

/**
 * Checks that every field of a class is an empty CRDT that is not shared between instances. Throws
 * {@link DefinitionError}.
 */
export function checkCrdtFields(definition: ActorDefinition): void {
  refuseMigrations(definition)
  const [actor, another] = [newActor(definition.actorClass), newActor(definition.actorClass)]
  for (const [field, value] of Object.entries(actor))
    refuse(definition, field, problemOf(value, Reflect.get(another, field)))
}

/**
 * Checks that every field of a class is plain data, as `lastWriteWins()` requires. Throws
 * {@link DefinitionError}.
 */
export function checkLastWriteWinsFields(definition: ActorDefinition): void {
  refuseMigrations(definition)
  for (const [field, value] of Object.entries(newActor(definition.actorClass)))
    if (isCrdt(value))
      refuse(definition, field, [
        `the field is a CRDT (${value.constructor.name}), but lastWriteWins() requires plain data`,
        "Use conflicts: crdt(), or make the field plain data",
      ])
  checkFieldsArePlainData(definition)
  try {
    encode({ ...newActor(definition.actorClass) }, "state", definition.values.wire)
  } catch (cause) {
    if (!(cause instanceof Unsupported)) throw cause
    refuse(definition, "constructor", [
      cause.message,
      "With lastWriteWins(), a field holds what an argument may hold",
    ])
  }
}

function refuse({ actorClass }: ActorDefinition, member: string, fault: FieldProblem | undefined): void {
  if (fault === undefined) return
  const [problem, remedy] = fault
  throw new DefinitionError({ actorClass: actorClass.name, member, problem, remedy })
}

function refuseMigrations({ actorClass, migrations }: ActorDefinition): void {
  if (migrations.size === 0) return
  throw new DefinitionError({
    actorClass: actorClass.name,
    problem:
      "migrations are not supported in this replication mode, because replicas that run the previous class version may still be writing",
    remedy: "Store new data in a new field, and let queries read the old field too",
  })
}

function problemOf(value: unknown, another: unknown): FieldProblem | undefined {
  if (!isCrdt(value))
    return [
      `the field is ${describeValue(value)}, not a CRDT, so concurrent writes would not converge`,
      `Change the field to ${suggestedCrdtFor(value)}, or use conflicts: lastWriteWins()`,
    ]
  if (value === another)
    return [
      "all instances of the actor class share one CRDT object in this field",
      "Create the CRDT in the field's initialiser, so that each actor gets a separate object",
    ]
  if (hasNestedCrdtProperty(value))
    return [
      "the CRDT in this field has a property that holds a second CRDT, and the second CRDT would not be stored",
      "Move the nested CRDT into its own field of the actor class",
    ]
  if (value[NODE_REF_SYMBOL].node !== undefined)
    return [
      "the CRDT field has initial content, which would be duplicated because every replica runs the field's initialiser",
      "Leave the field empty in its initialiser, and add the initial content in a command",
    ]
  return undefined
}

function describeValue(value: unknown): string {
  if (typeof value !== "object" || value === null) return value == null ? String(value) : `a ${typeof value}`
  const made: unknown = Reflect.get(value, "constructor")
  return typeof made === "function" && made !== Object ? `of type ${made.name}` : "a plain object"
}

function suggestedCrdtFor(value: unknown): string {
  if (value instanceof Map) return "an ORMap"
  if (value instanceof Set) return "an ORSet"
  if (typeof value === "boolean") return "an EWFlag"
  if (typeof value === "number" || typeof value === "bigint") return "a PNCounter or an LWWRegister"
  return "an LWWRegister or an MVRegister"
}
