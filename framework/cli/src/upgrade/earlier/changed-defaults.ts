import { type ActorDefinition, type ActorMethod, defineActor, listsCallers } from "@lockstep/actor"
import type { ReplicationMode } from "@lockstep/replication"
import type { GroupUpgrade } from "../plan.ts"

/**
 * Returns one line for each class and default whose behaviour changes, if a replica of the group still runs Lockstep
 * 0.3.0. Correct code can rely on an old default, as `this.failures++; throw …` does, and would break in silence.
 */
export function changedDefaultsOf({
  before,
  deployment,
}: Pick<GroupUpgrade, "before" | "deployment">): ReadonlyArray<string> {
  if (before.replicas.every(({ semantics }) => semantics !== undefined)) return []
  return deployment.classes.actors.map(defineActor).flatMap((definition) =>
    CHANGES.flatMap(({ affects, effect, remedy }) => {
      const names = [...definition.members.values()]
        .filter((one) => affects(one, definition))
        .map(({ name }) => name)
      return names.length === 0 ? [] : `${definition.type} (${names.join(", ")}): ${effect}. ${remedy}.`
    }),
  )
}

const CHANGES: ReadonlyArray<{
  readonly affects: (method: ActorMethod, definition: ActorDefinition) => boolean
  readonly effect: string
  readonly remedy: string
}> = [
  {
    affects: ({ kind, transaction, workflow }, { declared }) =>
      declared.onError === undefined && kind === "command" && (transaction ?? workflow) === undefined,
    effect: "a command that throws now changes nothing",
    remedy: 'If one must keep its changes, as when it counts failures, write onError: "keep"',
  },
  {
    affects: ({ workflow }) => workflow !== undefined && workflow.onFailure === undefined,
    effect: "a bug or an outage now suspends a new run",
    remedy: 'To fail the run and undo its steps, write onFailure: "fail"',
  },
  {
    affects: ({ kind }, { mode }) => {
      const { rules } = mode as ReplicationMode // the command line loads only hostable classes
      return kind === "command" && rules["replication"] === "synchronous" && rules["inSyncMin"] === 2
    },
    effect: "a write needs two replicas in sync, which is now the default",
    remedy: "To accept writes that only one disk has, write inSyncMin: 1",
  },
  {
    affects: (method, { messaging, subscribers }) =>
      messaging && subscribers === undefined && method.kind === "command" && listsCallers(method),
    effect: "a caller that may not call these can no longer subscribe to the class's events",
    remedy: "To name the subscribers, write events: { allow }",
  },
  {
    affects: ({ returns, workflow }) => (workflow?.returns ?? returns) !== undefined,
    effect: "a call by name, as through the gateway, now gets only the fields that `returns` declares",
    remedy: "Declare all that such callers need",
  },
]
