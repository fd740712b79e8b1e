import { inspect } from "node:util"
import { parseRunId, type RunAddress, type RunStep } from "@lockstep/actor"
import type { RunDetails } from "@lockstep/operator/readers"
import { Failure, formatCount } from "@lockstep/operator/text"
import type { RunSummary } from "@lockstep/runtime"
import { formatTable, printable, printableJson } from "../terminal.ts"

/** Throws a `Failure` unless the text is the id of a run. */
export function addressOfRun(id: string): RunAddress {
  const address = parseRunId(id)
  if (address !== undefined) return address
  throw new Failure(
    "usage",
    `${printableJson(id)} is not the id of a run.`,
    "copy the whole id, which begins with run_, from lockstep runs",
  )
}

export function unknownRun(id: string): Failure {
  return new Failure(
    "refused",
    `this project has no run ${id}. A run is forgotten at most a day after its end. Nothing was changed.`,
    "lockstep runs",
  )
}

/** Returns a table of runs. Like all lines from this file, it is safe to print. */
export function formatRuns(runs: ReadonlyArray<RunSummary>): ReadonlyArray<string> {
  return formatTable({
    columns: ["Started", "State", "Workflow", "Id"],
    rows: runs.map((run) => [formatTime(run.startedMs), run.state, printable(nameOf(run)), run.id]),
    empty: "No runs were found.",
  })
}

export function formatRun(run: RunDetails): ReadonlyArray<string> {
  const { id, version, state, startedMs, endedMs, mismatch, error, steps } = run
  const open = endedMs === undefined ? steps.filter((step) => step.endedMs === undefined) : []
  const fields = [
    ["run", id],
    ["workflow", `${nameOf(run)}, version ${version}`],
    ["state", state],
    ["started", formatTime(startedMs)],
    ["ended", endedMs === undefined ? undefined : formatTime(endedMs)],
    ["mismatch", mismatch],
    ["result", state === "completed" ? formatValue(run.result) : undefined],
    ["error", error && formatError(error)],
    ...open.map((step) => ["waits for", `step ${step.number}: ${subjectOf(step)}`]),
  ]
  const rows = steps.map((step) =>
    [String(step.number), formatTime(step.startedMs), subjectOf(step), outcomeOf(step, run)].map(printable),
  )
  return [
    ...fields.flatMap(([name = "", text]) => (text === undefined ? [] : printable(name.padEnd(11) + text))),
    "",
    ...formatTable({
      columns: ["Step", "Started", "Action", "Outcome"],
      rows,
      empty: "The run has no steps.",
    }),
  ]
}

export function formatError({ code, data }: NonNullable<RunDetails["error"]>): string {
  if (data === undefined) return printable(code)
  return printable(`${code}: ${typeof data === "string" ? data : formatValue(data)}`)
}

export function formatValue(value: unknown): string {
  const all = Number.POSITIVE_INFINITY
  const style = { depth: all, breakLength: all, maxArrayLength: all, maxStringLength: all, compact: true }
  return printable(inspect(value, style))
}

function nameOf({ type, key, workflow }: RunSummary): string {
  return `${type}(${JSON.stringify(key)}).${workflow}`
}

function subjectOf({ kind, target, isUndo }: RunStep): string {
  return `${isUndo ? "undo: " : ""}${kind} ${target}`.trimEnd()
}

function outcomeOf({ kind, startedMs, endedMs, dueMs, error, attempt }: RunStep, run: RunSummary): string {
  if (endedMs !== undefined)
    return `${error === undefined ? "done" : `failed with ${error}`} after ${formatCount(endedMs - startedMs)} ms`
  if (run.endedMs !== undefined) return "abandoned"
  if (attempt !== undefined) return `attempt ${attempt}${error === undefined ? "" : `, after ${error}`}`
  if (dueMs === undefined) return "waits"
  return `waits ${kind === "sleep" ? "until" : "at most until"} ${formatTime(dueMs)}`
}

/** A sleep may end beyond the range of a Date. */
function formatTime(ms: number): string {
  return new Date(Math.min(ms, 8.64e15)).toISOString()
}
