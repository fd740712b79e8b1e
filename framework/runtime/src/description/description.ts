import {
  type ActorClass,
  type ActorDefinition,
  type ActorMethod,
  defineActor,
  defineActors,
  requestOptionsOf,
  sourceParametersOf,
} from "@lockstep/actor"
import type { ValueClasses } from "@lockstep/core"
import {
  type ClassContract,
  type ClassLocation,
  contractOf,
  type MethodContract,
} from "@lockstep/replication"
import { valueNamesOf } from "../classes/class-shape.ts"
import { replicationModeOf } from "../classes/hosting.ts"
import type { ApiClass, ApiMethod, ApiParameter } from "./api.ts"
import { argumentSchemaOf, resultSchemaOf, schemaOfDesignType } from "./schema/convert.ts"

/** A class's entry in a contract, with the fields that a description adds. */
export interface ClassDescription extends ClassContract {
  readonly messaging: boolean
  readonly events?: NonNullable<ApiClass["events"]>
  readonly values?: ReadonlyArray<string>
  readonly methods: ReadonlyArray<MethodContract & MethodDetails>
}

type MethodDetails = Pick<
  ApiMethod,
  "allow" | "isForAnyone" | "uninherited" | "parameters" | "transforms" | "request" | "result" | "workflow"
>

/** Returns a replica's description. It is a contract with more fields, so `decodeContract` reads it. */
export function encodeDescription(
  actors: ReadonlyArray<ActorClass>,
  elsewhere?: ReadonlyArray<ClassLocation>,
): Buffer {
  return Buffer.from(JSON.stringify({ format: 1, classes: describeClasses(actors), elsewhere }))
}

/** Describes classes, sorted by name. Equal code gives an equal description, so replicas can be compared. */
export function describeClasses(actors: ReadonlyArray<ActorClass>): ReadonlyArray<ClassDescription> {
  const definitions = defineActors(actors)
  const { classes } = contractOf(actors.map((one) => [defineActor(one), replicationModeOf(one)]))
  return classes.flatMap((contract) => describeClass(contract, definitions.get(contract.name)) ?? [])
}

function describeClass(contract: ClassContract, definition?: ActorDefinition): ClassDescription | undefined {
  if (definition === undefined) return undefined
  const methods = Array.from(definition.members.values(), (member) => ({
    name: member.name,
    kind: member.kind,
    isAsynchronous: member.isAsynchronous,
    ...detailsOf(member, definition),
  }))
  const { messaging, subscribers } = definition
  const events = subscribers && {
    events: { allow: subscribers === "anyone" ? subscribers : [...subscribers] },
  }
  return { ...contract, messaging, ...events, ...valueNamesOf(definition), methods }
}

function detailsOf(
  member: ActorMethod,
  { actorClass: { prototype }, values }: ActorDefinition,
): MethodDetails {
  const { allow, isForAnyone, uninherited = [], args, returns, name, workflow } = member
  const names = parameterNamesOf(member)
  const schemas = args?.map((one) => argumentSchemaOf(one, values))
  const request = requestOptionsOf(args?.[0])
  return {
    ...(allow && { allow: [...allow] }),
    ...(isForAnyone && { isForAnyone }),
    ...(uninherited.length > 0 && { uninherited }),
    parameters:
      schemas?.map(({ schema, isOptional }, i) => ({ name: names(i), schema, isOptional })) ??
      untypedParametersOf(member, designOf(prototype, name, "design:paramtypes"), values),
    ...(schemas && {
      transforms: schemas.flatMap(({ needsWholeSchema }, i) => (needsWholeSchema ? [i] : [])),
    }),
    ...(request && { request }),
    result: returns
      ? resultSchemaOf(returns, values)
      : schemaOfDesignType(designOf(prototype, name, "design:returntype"), values),
    ...(workflow && {
      result: { type: "string" },
      workflow: { result: workflow.returns ? resultSchemaOf(workflow.returns, values) : {} },
    }),
  }
}

/** Describes the parameters of a method without `args`, whose last parameter may be the context. */
function untypedParametersOf(
  member: ActorMethod,
  types: unknown,
  values: ValueClasses,
): ReadonlyArray<ApiParameter> {
  const { parameters, lastParameter, implementation } = member
  const [names, last] = [parameterNamesOf(member), sourceParametersOf(implementation)[parameters - 1]]
  const isUnclear = lastParameter === "either"
  const takesContext = lastParameter === "context" || (isUnclear && last?.isContext === true)
  // A name such as `c` or `_` may be the context's, which a method receives if the call leaves it out.
  const mayTakeContext =
    lastParameter === "optional" || (isUnclear && !takesContext && /^(.{0,2}|_.*)$/.test(last?.name ?? ""))
  return Array.from({ length: takesContext ? parameters - 1 : parameters }, (_, i) => ({
    name: names(i),
    schema: schemaOfDesignType(Array.isArray(types) ? types[i] : undefined, values),
    isOptional: mayTakeContext && i === parameters - 1,
  }))
}

function parameterNamesOf({ implementation, workflow }: ActorMethod): (index: number) => string {
  // A parameter that is named like a fallback must not collide with one.
  const names = sourceParametersOf(workflow?.body ?? implementation).map(({ name }) =>
    /^arg\d+$/.test(name ?? "") ? undefined : name,
  )
  return (index) => names[index] ?? `arg${index}`
}

/** Returns the compiler's metadata of a method, which standard decorators lack. */
function designOf(prototype: object, method: string, key: string): unknown {
  for (let at: object | null = prototype; at !== null; at = Object.getPrototypeOf(at))
    if (Object.hasOwn(at, method)) return Reflect.getOwnMetadata(key, at, method)
  return undefined
}
