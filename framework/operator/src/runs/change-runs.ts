import { parseRunId, RUN_STATES, type RunState } from "@lockstep/actor"
import { GroupName } from "@lockstep/core"
import { type ConnectionOptions, openConnection } from "@lockstep/nats"
import { RUN_ACTIONS } from "@lockstep/replication"
import { resolveDefaultGroup } from "@lockstep/runtime"
import type { RunChange } from "../run-change.ts"

/** Options for {@link changeRuns}. Give `id`, or at least one of `states`, `workflow` and `key`. */
export interface ChangeRunsOptions extends Omit<ConnectionOptions, "name"> {
  /** The action, as in the command `lockstep runs`. */
  readonly action: "resume" | "restart" | "cancel" | "terminate"
  /** The id of one run. It names the run's group too. */
  readonly id?: string
  /** The group whose runs the filter selects. Default: `"main"`. */
  readonly group?: string
  /** Selects runs in these states. Default: suspended ones to resume, failed ones to restart, and otherwise open ones. */
  readonly states?: ReadonlyArray<RunState>
  /** Selects the runs of this `Class` or `Class.method`. */
  readonly workflow?: string
  /** Selects the runs of actors with this key. */
  readonly key?: string
  /** If true, changes nothing, and returns the runs that the action would change or skip. Default: false. */
  readonly dryRun?: boolean
  /** Time to wait for each answer of the replicas, in milliseconds. Default: 30,000. */
  readonly deadlineMs?: number
}

/**
 * Resumes, restarts, cancels or terminates one run of a workflow, or all that a filter selects. Returns an element
 * for each selected run, newest first. An unknown id selects none. The `allow` lists of workflows do not apply to an
 * operator.
 *
 * Rejects with MessagingUnconfirmed, LogUnavailable or UnknownGroup. Some runs may then have changed, and you can call
 * it again.
 *
 * @example
 * ```ts
 * import { changeRuns } from "lockstep/admin"
 *
 * await changeRuns({ servers: "nats://127.0.0.1:4222", action: "resume", workflow: "Order.checkout" })
 * ```
 */
export async function changeRuns(options: ChangeRunsOptions): Promise<ReadonlyArray<RunChange>> {
  checkOptions(options)
  const { action, id, states, workflow, key, dryRun = false, deadlineMs = 30_000 } = options
  // The readers validate answers with a library that no other function of `lockstep` needs.
  const { actOnRuns, GroupOutboxes, readRun, runFilterOf, selectRuns } = await import("../readers/index.ts")
  await using connection = await openConnection({ ...options, name: "lockstep-change-runs" })
  const group = await GroupOutboxes.open(
    connection,
    parseRunId(id)?.group ?? resolveDefaultGroup(connection, GroupName(options.group ?? "main")),
    deadlineMs,
  )
  const groups = group === undefined ? [] : [group]
  const runs =
    id === undefined
      ? await selectRuns(groups, action, { ...runFilterOf(workflow), states, key })
      : [await readRun(groups, id)].filter((run) => run !== undefined)
  return await actOnRuns(groups, runs, { action, dryRun })
}

function checkOptions({ action, id, states, workflow, key }: ChangeRunsOptions): void {
  if (!RUN_ACTIONS.includes(action))
    throw new TypeError(`\`action\` must be one of ${RUN_ACTIONS.join(", ")}; got ${JSON.stringify(action)}.`)
  if ((id === undefined) === ((states ?? workflow ?? key) === undefined))
    throw new TypeError("Give either `id`, or at least one of `states`, `workflow` and `key`.")
  if (id !== undefined && parseRunId(id) === undefined)
    throw new TypeError(`${JSON.stringify(id)} is not the id of a run, which starts with "run_".`)
  if (states !== undefined && !(Array.isArray(states) && states.every((state) => RUN_STATES.includes(state))))
    throw new TypeError(`\`states\` must be an array of ${RUN_STATES.join(", ")}.`)
  // An empty text would select the runs of all workflows.
  if (workflow !== undefined && (typeof workflow !== "string" || workflow === ""))
    throw new TypeError('`workflow` must name a class or a workflow, such as "Order" or "Order.checkout".')
}
