import { setTimeout as sleep } from "node:timers/promises"
import { RUN_STATES, type RunState, type RunStep } from "@lockstep/actor"
import {
  type DetailedStep,
  findRunExceptions,
  findRuns,
  observeActivity,
  OmittedValue,
  OPEN_STATES,
  readRun,
  type RunDetails,
  runFilterOf,
} from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import type { RunFilter, RunQuestion, RunSummary } from "@lockstep/runtime"
import { toJson } from "@lockstep/runtime/dynamic"
import { printableJson } from "../terminal.ts"
import { type Target, type TargetOptions, withTarget } from "../channels/target.ts"
import { print, printStderr } from "../subcommand.ts"
import { addressOfRun, formatError, formatRun, formatRuns, formatValue, unknownRun } from "./run-text.ts"

interface OperatorFlags extends Pick<TargetOptions, "manifest" | "servers" | "isChange"> {
  readonly timeout: number
}

export interface FilterFlags extends OperatorFlags {
  readonly state: string | undefined
  readonly workflow: string | undefined
  readonly key: string | undefined
  readonly group: string | undefined
}

interface ListFlags extends FilterFlags {
  /** 0 means no limit. */
  readonly limit: number
  readonly json: boolean
}

interface RunFlags extends OperatorFlags {
  readonly id: string
}

export const ALL_DETAILS = { count: Number.MAX_SAFE_INTEGER }
const RESULT_POLL_MS = 500

/** Implements `lockstep runs`. */
export async function listRuns(flags: ListFlags): Promise<void> {
  const [{ limit, json }, filter] = [flags, filterOf(flags)]
  await withProjectOf(flags, flags.group, async ({ selected }) => {
    const runs: Array<RunSummary> = []
    for await (const run of findRuns(selected, filter)) if (runs.push(run) > limit && limit > 0) break
    const listed = limit > 0 ? runs.slice(0, limit) : runs
    for (const line of json ? listed.map((run) => printableJson(jsonOf(run))) : formatRuns(listed))
      print(line)
    if (listed.length < runs.length)
      printStderr("Older runs follow. To see them, raise --limit, or add a filter.")
  })
}

/** Implements `lockstep runs show`. */
export async function showRun(flags: RunFlags & { readonly json: boolean }): Promise<void> {
  return withProjectOf(flags, addressOfRun(flags.id).group, async (target) => {
    const run = await requireRun(target, flags.id, ALL_DETAILS)
    await using activity = observeActivity(
      target.all.map(({ name, voters }) => ({ ...target.address.options, group: name, awaited: voters })),
    )
    const exceptions = await findRunExceptions(run, () => activity.look())
    const [{ endedMs }, steps] = [run, run.steps.map(jsonOfStep)]
    const waitsFor = endedMs === undefined ? steps.filter((step) => step.endedMs === undefined) : []
    if (flags.json)
      print(
        printableJson({
          ...jsonOf(run),
          isCancelRequested: run.isCancelRequested,
          ...jsonFieldsOf({ input: run.input }),
          ...endingOf(run),
          ...(exceptions.length > 0 && { exceptions }),
          waitsFor,
          steps,
        }),
      )
    else print(formatRun(run, exceptions).join("\n"))
  })
}

/** Implements `lockstep runs result`. */
export function printResult(flags: RunFlags & { readonly json: boolean }): Promise<void> {
  return withRun(flags, async (first, target) => {
    let run = first
    if (run.endedMs === undefined) printStderr(`The run is ${run.state}. Waiting for its end.`)
    while (run.endedMs === undefined) {
      await sleep(RESULT_POLL_MS)
      run = await requireRun(target, run.id)
    }
    if (flags.json) print(printableJson(endingOf(run)))
    else if (run.error === undefined) print(formatValue(run.result))
    if (run.error !== undefined)
      throw new Failure(
        "failed",
        `the run has ended with ${formatError(run.error)}.`,
        `lockstep runs show ${run.id}${target.flags}`,
      )
  })
}

/** Selects the run's group, and reads the run. */
export function withRun(
  flags: RunFlags,
  use: (run: RunDetails, target: Target) => Promise<void>,
): Promise<void> {
  const { group } = addressOfRun(flags.id)
  return withProjectOf(flags, group, async (target) => use(await requireRun(target, flags.id), target))
}

export async function requireRun(
  { selected }: Target,
  id: string,
  details?: RunQuestion["details"],
): Promise<RunDetails> {
  const run = await readRun(selected, id, details)
  if (run === undefined) throw unknownRun(id)
  return run
}

export function withProjectOf(
  flags: OperatorFlags,
  group: string | undefined,
  use: (target: Target) => Promise<void>,
): Promise<void> {
  return withTarget({ ...flags, group, timeoutMs: 1000 * flags.timeout }, use)
}

export function filterOf({ state, workflow, key }: FilterFlags): RunFilter {
  // An empty variable in a script must not select the runs of all workflows.
  if (workflow === "") throw new Failure("usage", "--workflow is empty.", "name a class, or a `Class.method`")
  return { states: statesOf(state), ...runFilterOf(workflow), key }
}

function statesOf(text: string | undefined): ReadonlyArray<RunState> | undefined {
  return text?.split(",").flatMap((word) => {
    const name = word.trim().toLowerCase()
    const states = name === "open" ? OPEN_STATES : RUN_STATES.filter((state) => state === name)
    if (states.length > 0) return states
    throw new Failure(
      "usage",
      `${printableJson(word)} is not the state of a run.`,
      `use open, ${RUN_STATES.join(", ")}`,
    )
  })
}

function jsonOf({
  id,
  type,
  key,
  workflow,
  version,
  state,
  startedMs,
  endedMs,
  mismatch,
  restartedAs,
}: RunSummary): object {
  return { id, type, key, workflow, version, state, startedMs, endedMs, mismatch, restartedAs }
}

function jsonOfStep({ args, mismatchedArgs, result, errorData, ...step }: DetailedStep): RunStep {
  return { ...step, ...jsonFieldsOf({ args, mismatchedArgs, result, errorData }) }
}

/** A value that is too large gives way to its size, as in `resultBytes`. */
function jsonFieldsOf(values: Readonly<Record<string, unknown>>): object {
  return Object.fromEntries(
    Object.entries(values)
      .filter(([, value]) => value !== undefined)
      .map(([name, value]) =>
        value instanceof OmittedValue ? [`${name}Bytes`, value.bytes] : [name, toJson(value)],
      ),
  )
}

function endingOf({ state, result, error }: RunDetails): object {
  if (error === undefined) return state === "completed" ? { result: toJson(result) } : {}
  return { error: { code: error.code, ...(error.data !== undefined && { data: toJson(error.data) }) } }
}
