import type { Partitioning } from "@lockstep/core"
import type { ActorDefinition, ActorMethod } from "./actor-class.ts"
import type { Refusal } from "./admission.ts"
import type { Action, ActionSource } from "./messaging.ts"
import type { ActorCall } from "./quarantine.ts"

// Replicas vote on the texts in this file. Change them only with `SEMANTICS_VERSION`.

/** The replicated facts about a partition that decide whether a transaction may call an actor. */
export interface PartitionFacts {
  partitioning(): Partitioning
  groupOf(type: string): string
  hasOpenRuns(actor: Omit<ActorCall, "member">): boolean
  /** Returns the reason to refuse clients' commands for a class. */
  overloadOf(definition: ActorDefinition): string | undefined
  quarantineOf(call: ActorCall): string | undefined
  /** Returns the refusal of a command that has run, if the outbox has no room for its actions. */
  refusalOf(call: ActionSource, actions: ReadonlyArray<Action>): Refusal | undefined
}

/** The facts of a group that has one partition, and neither an outbox nor a watchdog. */
export const LONE_PARTITION: PartitionFacts = {
  partitioning: () => ({ partitions: 1 }),
  groupOf: () => "main",
  hasOpenRuns: () => false,
  overloadOf: () => undefined,
  quarantineOf: () => undefined,
  refusalOf: () => undefined,
}

/** Returns the first method of these classes whose scope does not fit such a group. */
export function findUnfitTransaction(
  actors: ReadonlyArray<ActorDefinition>,
  partitioning: Partitioning,
): (ScopeProblem & { readonly actorClass: string; readonly member: string }) | undefined {
  for (const { actorClass, members } of actors)
    for (const member of members.values()) {
      const found = scopeProblemOf(member, partitioning)
      if (found !== undefined) return { ...found, actorClass: actorClass.name, member: member.name }
    }
  return undefined
}

interface ScopeProblem {
  readonly problem: string
  readonly remedy: string
}

/** Returns the reason why a transaction's actors might not share a partition in such a group. */
export function scopeProblemOf(
  { transaction }: ActorMethod,
  { partitions, tags }: Partitioning,
): ScopeProblem | undefined {
  if (transaction === undefined || partitions === 1 || (transaction === "tag" && tags === true))
    return undefined
  return transaction === "group"
    ? {
        problem: 'a "group" transaction needs a group with one partition',
        remedy:
          'keep the group at one partition, or use transaction: "tag" with keys such as "{shop-1}ada", and tags: true in the manifest',
      }
    : {
        problem: 'a "tag" transaction needs a group with placement tags, or with one partition',
        remedy: "set tags: true in the manifest while the group has one partition, or create a group with it",
      }
}
