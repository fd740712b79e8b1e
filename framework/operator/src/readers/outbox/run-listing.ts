import { decodeSettled, parseRunId, type RunState, type RunStatus, type RunStep } from "@lockstep/actor"
import { type Partition, partitionOf } from "@lockstep/core"
import {
  compareRuns,
  type RunCursor,
  type RunFilter,
  type RunReport,
  type RunSummary,
} from "@lockstep/runtime"
import type { GroupOutboxes } from "./group-outboxes.ts"

/** A run with all its steps. */
export interface RunDetails extends Omit<RunReport, "outcome">, Pick<RunStatus, "result" | "error"> {
  readonly partition: Partition
}

export const OPEN_STATES: ReadonlyArray<RunState> = ["running", "compensating", "suspended"]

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
): Promise<RunDetails | undefined> {
  const address = parseRunId(id)
  const group = groups.find(({ name, mayHaveRuns }) => name === address?.group && mayHaveRuns)
  if (address === undefined || group === undefined) return undefined
  const partition = partitionOf(address, group.partitions.length)
  const steps: Array<RunStep> = []
  for (;;) {
    const report = await group.ask(partition, { _tag: "Run", token: address.token, afterStep: steps.length })
    if (report?.id !== id) return undefined
    steps.push(...report.steps)
    if (steps.length < report.stepCount && report.steps.length > 0) continue
    const { outcome, ...fields } = report
    return { ...fields, partition, steps, ...(outcome !== undefined && endingOf(outcome)) }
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

function endingOf(outcome: string): Pick<RunStatus, "result" | "error"> {
  const ending = decodeSettled(Buffer.from(outcome, "base64"))
  return "error" in ending
    ? { error: { code: ending.error.code, data: ending.error.data } }
    : { result: ending.value }
}
