import { actOnRuns, describeRunChanges, type RunChange, selectRuns } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import type { RunAction } from "@lockstep/replication"
import { print, printStderr } from "../subcommand.ts"
import { printable, printableJson } from "../terminal.ts"
import { formatChanges, formatRun } from "./run-text.ts"
import { ALL_DETAILS, type FilterFlags, filterOf, requireRun, withProjectOf, withRun } from "./runs.ts"

export interface ActionFlags extends FilterFlags {
  readonly id: string | undefined
  readonly dryRun: boolean
  readonly json: boolean
}

/** Implements `lockstep runs resume`, `restart` and `terminate`, and `cancel` for the operator. */
export async function changeRuns(action: RunAction, flags: ActionFlags): Promise<void> {
  const { id, dryRun, json } = flags
  if ((id === undefined) !== hasFilter(flags))
    throw new Failure(
      "usage",
      "give either the id of a run, or at least one of --state, --workflow and --key. Nothing was changed.",
      `lockstep runs ${action} --workflow Order.checkout --dry-run`,
    )
  if (id !== undefined) return changeRun(action, { ...flags, id, isChange: true })
  const filter = filterOf(flags)
  await withProjectOf({ ...flags, isChange: true }, flags.group, async ({ selected }) => {
    const changes = await actOnRuns(selected, await selectRuns(selected, action, filter), { action, dryRun })
    if (json) return printJson(changes)
    const summary = describeRunChanges(changes, { action, dryRun }).map(printable)
    print([...formatChanges(changes), ...summary].join("\n"))
    if (changes.length === 0 && flags.workflow !== undefined)
      printStderr("Check --workflow: it takes `Class` or `Class.method`, spelt as lockstep runs lists them.")
  })
}

export function hasFilter({ state, workflow, key }: FilterFlags): boolean {
  return (state ?? workflow ?? key) !== undefined
}

function changeRun(action: RunAction, flags: ActionFlags & { readonly id: string }): Promise<void> {
  const { id, dryRun, json } = flags
  return withRun(flags, async (run, target) => {
    const changes = await actOnRuns(target.selected, [run], { action, dryRun })
    const { state, mismatch, skipped, restartedAs } = changes[0] as RunChange // each run has a change
    const show = `lockstep runs show ${restartedAs ?? id}${target.flags}`
    if (json) printJson(changes)
    else if (action !== "restart" && run.endedMs !== undefined)
      print(`The run has already ended: ${state}. Nothing was changed.`)
    else if (skipped !== undefined)
      throw new Failure("refused", `cannot ${action} the run, because ${skipped}. Nothing was changed.`, show)
    else if (dryRun || action === "terminate") {
      const lines = formatRun(await requireRun(target, id, ALL_DETAILS))
      print([...lines, ...(dryRun ? ["", "Nothing was changed, because of --dry-run."] : [])].join("\n"))
      if (!dryRun && state !== "terminated") printStderr("The run had ended by itself meanwhile.")
    } else if (restartedAs !== undefined) print(`The run was restarted as ${restartedAs}.`)
    else if (mismatch === undefined) print(`The run is ${state}.`)
    else throw new Failure("failed", printable(`the run is suspended again: ${mismatch}.`), show)
  })
}

function printJson(changes: ReadonlyArray<RunChange>): void {
  for (const change of changes) print(printableJson(change))
}
