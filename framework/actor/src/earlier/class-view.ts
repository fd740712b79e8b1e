import { LEGACY_SEMANTICS_VERSION, SEMANTICS_VERSION } from "@lockstep/core"
import type { ActorDefinition, ActorMethod } from "../actor-class.ts"
import type { ReceivedMessage } from "../messaging.ts"
import { withDefaultsOf } from "./defaults.ts"
import type { WorkflowRules } from "./workflow-rules.ts"

/**
 * Returns a class as an entry of version `semantics` sees it: with the defaults, limits, schemas and `allow` lists of
 * that version. A replica executes each entry under the rules of the build that is active at that entry, so every
 * version stays in use for as long as a log may hold it. Messages have never run under version 2.
 */
export function classUnder(
  semantics: number,
  definition: ActorDefinition,
  message?: ReceivedMessage,
): ActorDefinition {
  if (semantics >= SEMANTICS_VERSION) return definition
  const version = Math.max(semantics, firstVersionOf(definition), message === undefined ? 0 : 3)
  return views
    .getOrInsertComputed(definition, () => new Map())
    .getOrInsertComputed(version, () => ({
      ...withDefaultsOf(version, definition),
      members: earlierMembersOf(definition, version),
      semantics: version,
    }))
}

const views = new WeakMap<ActorDefinition, Map<number, ActorDefinition>>()

/** Returns the first version that knows all of a class's options. Older entries execute the class under that one. */
function firstVersionOf(definition: ActorDefinition): number {
  const { values, hasTables, hasTransactions, idempotencyPeriodMs, messaging, declared, members } = definition
  if (values.isDeclared || hasTables || hasTransactions || idempotencyPeriodMs !== undefined) return 5
  const hasAllow = members.values().some((member) => (member.earlier ?? member).allow !== undefined)
  const hasOptions = messaging || hasAllow || (declared.onError ?? declared.idempotencyKeys) !== undefined
  return hasOptions ? 3 : LEGACY_SEMANTICS_VERSION
}

function earlierMembersOf({ members }: ActorDefinition, version: number): ActorDefinition["members"] {
  return new Map(
    Array.from(members, ([name, member]) => {
      const seen = methodAt(version, member)
      const storesNoInstances = version <= 3 && seen.workflow !== undefined
      return [name, storesNoInstances ? { ...seen, implementation: startWithoutSchemas } : seen]
    }),
  )
}

/** Starts a run without turning the class instances among its arguments into data. */
function startWithoutSchemas(...args: Array<unknown>): string {
  const context = args.pop() as { startRun(args: ReadonlyArray<unknown>, schemas: []): string } // the CommandContext
  return context.startRun(args, [])
}

/** Returns a method of another class as a sender sees it. */
export function methodSeenBy(sender: ActorDefinition, member: ActorMethod): ActorMethod {
  return methodAt(sender.semantics, member)
}

/** Returns a method as a run's rules read it. */
export function methodUnder(rules: WorkflowRules, member: ActorMethod): ActorMethod {
  if (rules.version > 5) return member
  return acceptingUnusableValues(rules.readsDeclarations ? member : (member.earlier ?? member))
}

/** Up to version 4, an override inherits nothing. */
function methodAt(version: number, member: ActorMethod): ActorMethod {
  if (version > 5) return member
  return acceptingUnusableValues(version >= 5 ? member : (member.earlier ?? member))
}

/** Up to version 5, an argument without a schema may hold NaN, and be null or undefined. */
function acceptingUnusableValues(member: ActorMethod): ActorMethod {
  return methodViews.getOrInsertComputed(member, () => ({ ...member, acceptsUnusableValues: true }))
}

const methodViews = new WeakMap<ActorMethod, ActorMethod>()

/** Whether a class has the built-in method of this name at an entry of version `semantics`. */
export function hasBuiltIn(semantics: number, definition: ActorDefinition, name: string): boolean {
  if (name === "lockstep/state") return semantics >= 4
  return name !== "lockstep/values" || definition.semantics >= 5
}

/** Up to version 5, each call and each checkpoint removes all expired tombstones. */
export function sweepsGradually(semantics: number): boolean {
  return semantics > 5
}
