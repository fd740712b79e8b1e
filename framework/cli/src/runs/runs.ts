import { setTimeout as sleep } from "node:timers/promises"
import { RUN_STATES, type RunState } from "@lockstep/actor"
import { findRuns, OPEN_STATES, readRun, type RunDetails } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import type { RunFilter, RunSummary } from "@lockstep/runtime"
import { toJson } from "@lockstep/runtime/dynamic"
import { resolveAddress } from "../deployment/address.ts"
import { printableJson } from "../terminal.ts"
import { type Target, withTarget } from "../channels/target.ts"
import { print, printStderr } from "../subcommand.ts"
import { addressOfRun, formatError, formatRun, formatRuns, formatValue, unknownRun } from "./run-text.ts"

interface OperatorFlags {
  readonly manifest: string | undefined
  readonly servers: string | undefined
  readonly timeout: number
}

interface ListFlags extends OperatorFlags {
  readonly state: string | undefined
  readonly workflow: string | undefined
  readonly key: string | undefined
  readonly group: string | undefined
  /** 0 means no limit. */
  readonly limit: number
  readonly json: boolean
}

interface RunFlags extends OperatorFlags {
  readonly id: string
}

const RESULT_POLL_MS = 500

/** Implements `lockstep runs`. */
export async function listRuns(flags: ListFlags): Promise<void> {
  const { limit, json, key } = flags
  const [, type, workflow] = /^(.+?)(?:\.([^.]+))?$/s.exec(flags.workflow ?? "") ?? []
  const filter: RunFilter = { states: statesOf(flags.state), type, workflow, key }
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
export function showRun(flags: RunFlags & { readonly json: boolean }): Promise<void> {
  return withRun(flags, async (run) => {
    const { steps, endedMs } = run
    const waitsFor = endedMs === undefined ? steps.filter((step) => step.endedMs === undefined) : []
    if (flags.json) print(printableJson({ ...jsonOf(run), ...endingOf(run), waitsFor, steps }))
    else print(formatRun(run).join("\n"))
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

/**
 * Implements `lockstep runs terminate`. Earlier versions of Lockstep cannot read the change, so it is written
 * only into a partition that has the run. No such release can execute that partition.
 */
export function terminateRun(flags: RunFlags & { readonly dryRun: boolean }): Promise<void> {
  return withRun(flags, async (run, target) => {
    const { id, token, partition, state, endedMs } = run
    if (endedMs !== undefined) return print(`The run has already ended: ${state}. Nothing was changed.`)
    if (flags.dryRun)
      return print([...formatRun(run), "", "Nothing was changed, because of --dry-run."].join("\n"))
    await target.selected[0]?.change({ _tag: "Terminate", token }, partition)
    const ended = await requireRun(target, id)
    print(formatRun(ended).join("\n"))
    if (ended.state !== "terminated") printStderr("The run had ended by itself meanwhile.")
  })
}

/** Selects the run's group, and reads the run. */
function withRun(flags: RunFlags, use: (run: RunDetails, target: Target) => Promise<void>): Promise<void> {
  const { group } = addressOfRun(flags.id)
  return withProjectOf(flags, group, async (target) => use(await requireRun(target, flags.id), target))
}

async function requireRun({ selected }: Target, id: string): Promise<RunDetails> {
  const run = await readRun(selected, id)
  if (run === undefined) throw unknownRun(id)
  return run
}

/** Finds the project as `lockstep call` does, so that all commands on runs reach the same one. */
function withProjectOf(
  { manifest, servers, timeout }: OperatorFlags,
  group: string | undefined,
  use: (target: Target) => Promise<void>,
): Promise<void> {
  const unused = { group: undefined, keyFile: undefined, caFile: undefined }
  const address = resolveAddress({ manifest, servers, ...unused }, "operator")
  const found = address.manifest === undefined ? [address.options.servers].flat().join(",") : undefined
  return withTarget(
    { manifest: manifest ?? "lockstep.yaml", servers: found, group, timeoutMs: 1000 * timeout },
    use,
  )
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
}: RunSummary): object {
  return { id, type, key, workflow, version, state, startedMs, endedMs, mismatch }
}

function endingOf({ state, result, error }: RunDetails): object {
  if (error === undefined) return state === "completed" ? { result: toJson(result) } : {}
  return { error: { code: error.code, ...(error.data !== undefined && { data: toJson(error.data) }) } }
}
