import { decodeSettled, parseRunId, type RunState, type RunStatus, type RunStep } from "@lockstep/actor"
import { decode, type Partition } from "@lockstep/core"
import {
  compareRuns,
  type ReportedValue,
  type RunCursor,
  type RunFilter,
  type RunQuestion,
  type RunReport,
  type RunSummary,
} from "@lockstep/runtime"
import { formatCount } from "../../text/figures.ts"
import type { GroupOutboxes } from "./group-outboxes.ts"

/** A run with all its steps. */
export interface RunDetails extends Omit<RunReport, "outcome" | "input" | "steps">, Ending {
  readonly partition: Partition
  /** The array of the run's arguments. */
  readonly input?: unknown
  readonly steps: ReadonlyArray<DetailedStep>
}

/** A step with the details that were asked for, as far as the replicas know them. */
export interface DetailedStep extends RunStep, Pick<RunReport["steps"][number], "condition" | "failures"> {
  /** The array of a call's arguments. */
  readonly args?: unknown
  /** Instead of `args`: the arguments that the code passes now, if the call had others. */
  readonly mismatchedArgs?: unknown
  readonly result?: unknown
  /** The data of the error whose code is `error`. */
  readonly errorData?: unknown
}

/** Stands for a value that is too large for a report. */
export class OmittedValue {
  readonly bytes: number

  constructor(bytes: number) {
    this.bytes = bytes
  }

  toString(): string {
    return `(${formatCount(this.bytes)} bytes, too large to show)`
  }
}

type Ending = Pick<RunStatus, "result" | "error">

export const OPEN_STATES: ReadonlyArray<RunState> = ["running", "compensating", "suspended"]

/** Reads `Class` or `Class.method`. */
export function runFilterOf(text: string | undefined): Pick<RunFilter, "type" | "workflow"> {
  const [, type, workflow] = /^(.+?)(?:\.([^.]+))?$/s.exec(text ?? "") ?? []
  return { type, workflow }
}

/** Yields the matching runs of all the groups, newest first. Rejects with MessagingUnconfirmed. */
export async function* findRuns(
  groups: ReadonlyArray<GroupOutboxes>,
  filter: RunFilter,
  after?: RunCursor,
): AsyncGenerator<RunSummary, undefined> {
  const sources = groups
    .filter(({ mayHaveRuns }) => mayHaveRuns)
    .flatMap((group) => group.partitions.map((partition) => runsOf(group, partition, { filter, after })))
  const heads = await Promise.all(sources.map(async (rest) => ({ rest, run: (await rest.next()).value })))
  for (;;) {
    let first: (typeof heads)[number] | undefined
    for (const head of heads)
      if (head.run !== undefined && (first?.run === undefined || compareRuns(head.run, first.run) < 0))
        first = head
    if (first?.run === undefined) return
    yield first.run
    first.run = (await first.rest.next()).value
  }
}

/** Returns undefined if the text is no run's id, or if the groups do not know the run. Rejects like `findRuns`. */
export async function readRun(
  groups: ReadonlyArray<GroupOutboxes>,
  id: string,
  details?: RunQuestion["details"],
): Promise<RunDetails | undefined> {
  const address = parseRunId(id)
  const group = groups.find(({ name, mayHaveRuns }) => name === address?.group && mayHaveRuns)
  if (address === undefined || group === undefined) return undefined
  const partition = group.partitionOf(address)
  const steps: Array<DetailedStep> = []
  for (;;) {
    const report = await group.readRun(partition, { token: address.token, afterStep: steps.length, details })
    if (report?.id !== id) return undefined
    steps.push(...report.steps.map(stepOf))
    if (steps.length < report.stepCount && report.steps.length > 0) continue
    const { outcome, input, ...fields } = report
    return {
      ...fields,
      partition,
      steps,
      ...(input !== undefined && { input: valueOf(input) }),
      ...(outcome !== undefined && endingOf(outcome)),
    }
  }
}

async function* runsOf(
  group: GroupOutboxes,
  partition: Partition,
  start: { readonly filter: RunFilter; readonly after: RunCursor | undefined },
): AsyncGenerator<RunSummary, undefined> {
  for (let { after } = start; ;) {
    const { runs, isLast } = await group.readRuns(partition, { filter: start.filter, after })
    yield* runs
    const last = runs.at(-1)
    if (isLast || last === undefined || (after && compareRuns(last, after) <= 0)) return
    after = { startedMs: last.startedMs, token: last.token }
  }
}

function stepOf({ args, mismatchedArgs, outcome, ...step }: RunReport["steps"][number]): DetailedStep {
  const shown = {
    ...step,
    ...(args !== undefined && { args: valueOf(args) }),
    ...(mismatchedArgs !== undefined && { mismatchedArgs: valueOf(mismatchedArgs) }),
  }
  if (outcome === undefined) return shown
  const { result, error } = typeof outcome === "string" ? endingOf(outcome) : { result: valueOf(outcome) }
  return step.error === undefined
    ? { ...shown, result }
    : { ...shown, errorData: error ? error.data : result }
}

function valueOf(value: ReportedValue): unknown {
  return typeof value === "number" ? new OmittedValue(value) : decode(Buffer.from(value, "base64"))
}

function endingOf(outcome: string): Ending {
  const ending = decodeSettled(Buffer.from(outcome, "base64"))
  return "error" in ending
    ? { error: { code: ending.error.code, data: ending.error.data } }
    : { result: ending.value }
}
