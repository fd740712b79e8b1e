import { type ActorDefinition, checkPlainFields, DefinitionError, newActor } from "@lockstep/actor"
import { hasConvergingProperty, isConverging, SITE } from "./converging.ts"

/** What is wrong with a field, and what to do. */
type Fault = readonly [problem: string, remedy: string]

/** Each field is a converging value, new, and of this actor alone. Throws {@link DefinitionError}. */
export function checkConvergingFields(definition: ActorDefinition): void {
  refuseMigrations(definition)
  const [actor, another] = [newActor(definition.actorClass), newActor(definition.actorClass)]
  for (const [field, value] of Object.entries(actor))
    refuse(definition, field, faultOf(value, Reflect.get(another, field)))
}

/** Each field is data, which is assigned as a whole. Throws {@link DefinitionError}. */
export function checkLastWrittenFields(definition: ActorDefinition): void {
  refuseMigrations(definition)
  for (const [field, value] of Object.entries(newActor(definition.actorClass)))
    if (isConverging(value))
      refuse(definition, field, [
        `it is of type ${value.constructor.name}, and under lastWriteWins() the last assignment to a field counts`,
        "Choose conflicts: crdt(), or make it plain data",
      ])
  checkPlainFields(definition.actorClass)
}

function refuse({ actorClass }: ActorDefinition, member: string, fault: Fault | undefined): void {
  if (fault === undefined) return
  const [problem, remedy] = fault
  throw new DefinitionError({ actorClass: actorClass.name, member, problem, remedy })
}

function refuseMigrations({ actorClass, migrations }: ActorDefinition): void {
  if (migrations.size === 0) return
  throw new DefinitionError({
    actorClass: actorClass.name,
    problem: "it has migrations, and replicas of its earlier version may write at the same time",
    remedy: "Give what is new a field of its own, and let queries read the earlier one, too",
  })
}

function faultOf(value: unknown, another: unknown): Fault | undefined {
  if (!isConverging(value))
    return [
      `it is ${nameOf(value)}, and what replicas write to it at a time would not converge`,
      `Make it ${substituteFor(value)}, or choose conflicts: lastWriteWins()`,
    ]
  if (value === another) return ["it is the same object in all instances", "Make it anew for each"]
  if (hasConvergingProperty(value))
    return ["it has a converging value as a property, which is not stored", "Make that a field of the actor"]
  if (value[SITE].place !== undefined)
    return [
      "it is not empty in a new actor, and each replica would have put that there",
      "Fill it in a command",
    ]
  return undefined
}

function nameOf(value: unknown): string {
  if (typeof value !== "object" || value === null) return value == null ? String(value) : `a ${typeof value}`
  const made: unknown = Reflect.get(value, "constructor")
  return typeof made === "function" && made !== Object ? `of type ${made.name}` : "a plain object"
}

function substituteFor(value: unknown): string {
  if (value instanceof Map) return "an ORMap"
  if (value instanceof Set) return "an ORSet"
  if (typeof value === "boolean") return "an EWFlag"
  if (typeof value === "number" || typeof value === "bigint") return "a PNCounter or an LWWRegister"
  return "an LWWRegister or an MVRegister"
}
