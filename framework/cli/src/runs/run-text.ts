import { inspect } from "node:util"
import { parseRunId, type RunAddress, type RunStep } from "@lockstep/actor"
import {
  type DetailedStep,
  OmittedValue,
  type RunChange,
  type RunDetails,
  type RunException,
} from "@lockstep/operator/readers"
import { Failure, formatCount } from "@lockstep/operator/text"
import type { RunSummary } from "@lockstep/runtime"
import { formatTable, printable, printableJson } from "../terminal.ts"

const LISTED_CHANGES_MAX = 10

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

/** Returns a table of the first runs that an action has selected, and an empty line. */
export function formatChanges(changes: ReadonlyArray<RunChange>): ReadonlyArray<string> {
  if (changes.length === 0) return []
  const hasSuccessors = changes.some(({ restartedAs }) => restartedAs !== undefined)
  const rows = changes
    .slice(0, LISTED_CHANGES_MAX)
    .map((run) => [run.state, printable(nameOf(run)), run.id, run.restartedAs ?? ""])
  const more = changes.length - rows.length
  return [
    ...formatTable({
      columns: ["State", "Workflow", "Id", ...(hasSuccessors ? ["Restarted as"] : [])],
      rows,
      empty: "",
    }),
    ...(more > 0 ? [`and ${formatCount(more)} more (--json lists all)`] : []),
    "",
  ]
}

export function formatRun(
  run: RunDetails,
  exceptions: ReadonlyArray<RunException> = [],
): ReadonlyArray<string> {
  const { id, version, state, startedMs, endedMs, mismatch, error, steps } = run
  const open = endedMs === undefined ? steps.filter((step) => step.endedMs === undefined) : []
  const fields = [
    ["run", id],
    ["workflow", `${nameOf(run)}, version ${version}`],
    ["input", run.input === undefined ? undefined : formatArguments(run.input)],
    ["state", state],
    ["reason", mismatch],
    ["cancel", run.isCancelRequested === true ? "requested" : undefined],
    ["started", formatTime(startedMs)],
    ["ended", endedMs === undefined ? undefined : formatTime(endedMs)],
    ["result", state === "completed" ? formatValue(run.result) : undefined],
    ["error", error && formatError(error)],
    ...exceptions.flatMap(({ place, stack }) =>
      [["exception", `in ${place}`]].concat(stack.split("\n").map((line) => ["", line])),
    ),
    ["restarted", run.restartedAs && `as ${run.restartedAs}`],
    ...open.map((step) => [
      "waits for",
      `step ${step.number}: ${subjectOf(step)}${step.condition === undefined ? "" : ` ${oneLine(step.condition)}`}`,
    ]),
  ]
  const rows = steps.map((step) =>
    [String(step.number), formatTime(step.startedMs), subjectOf(step), outcomeOf(step, run)].map(printable),
  )
  const [head = "", ...lines] = formatTable({
    columns: ["Step", "Started", "Action", "Outcome"],
    rows,
    empty: "The run has no steps.",
  })
  const indent = " ".repeat(Math.max(0, head.indexOf("ACTION")) + 2)
  return [
    ...formatFields(fields),
    "",
    head,
    ...steps.flatMap((step, i) =>
      [lines[i] ?? ""].concat(formatFields(detailsOf(step)).map((line) => indent + line)),
    ),
  ]
}

type Fields = ReadonlyArray<ReadonlyArray<string | undefined>>

function formatFields(fields: Fields): ReadonlyArray<string> {
  return fields.flatMap(([name = "", text]) => (text === undefined ? [] : printable(name.padEnd(11) + text)))
}

function detailsOf(step: DetailedStep): Fields {
  const { args, mismatchedArgs, condition, failures = [], result, error, errorData } = step
  const hasArguments = args !== undefined && !(Array.isArray(args) && args.length === 0)
  return [
    ["arguments", hasArguments ? formatArguments(args) : undefined],
    [
      "mismatch",
      mismatchedArgs === undefined ? undefined : `the code now passes ${formatArguments(mismatchedArgs)}`,
    ],
    ["condition", condition && oneLine(condition)],
    ...failures.map(({ atMs, code, detail }) => [
      "failed",
      `${formatTime(atMs)}  ${code}${detail && `: ${detail}`}`,
    ]),
    ["result", result === undefined ? undefined : formatValue(result)],
    [
      "error",
      error === undefined || (errorData ?? undefined) === undefined
        ? undefined
        : formatError({ code: error, data: errorData }),
    ],
  ]
}

function formatArguments(args: unknown): string {
  return Array.isArray(args) ? `(${args.map(formatValue).join(", ")})` : formatValue(args)
}

function oneLine(source: string): string {
  return source.replaceAll(/\s*\n\s*/g, " ")
}

export function formatError({ code, data }: NonNullable<RunDetails["error"]>): string {
  if (data === undefined || data === null) return printable(code)
  return printable(`${code}: ${typeof data === "string" ? data : formatValue(data)}`)
}

export function formatValue(value: unknown): string {
  if (value instanceof OmittedValue) return value.toString()
  const all = Number.POSITIVE_INFINITY
  const style = { depth: all, breakLength: all, maxArrayLength: all, maxStringLength: all, compact: true }
  return printable(inspect(value, style))
}

function nameOf({ type, key, workflow }: Pick<RunSummary, "type" | "key" | "workflow">): string {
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
