import { defineActors, formatRunId, type RunState } from "@lockstep/actor"
import { findRuns, GroupOutboxes, OPEN_STATES } from "@lockstep/operator/readers"
import { Failure, formatCount, formatCountOf } from "@lockstep/operator/text"
import { replayRun, type WorkflowCode } from "@lockstep/replication"
import { type RunSummary, Trial, TrialOverrun } from "@lockstep/runtime"
import { printable } from "../terminal.ts"
import { print, printStderr } from "../subcommand.ts"
import { type GroupUpgrade, reasonOf, refusal, stuckRefusal } from "./plan.ts"

/** A run whose history the new code does not follow. */
export interface Mismatch {
  readonly id: string
  readonly state: RunState
  /** The workflow, as `Type.method`. */
  readonly method: string
  readonly key: string
  readonly reason: string
  /** The change of code that would let the run go on. Undefined if the group will not host the run's class. */
  readonly remedy: string | undefined
}

type OpenRun = Parameters<typeof replayRun>[0] & { readonly state: RunState }

export const LISTED_RUNS_MAX = 5

/**
 * Replays a group's open runs with the new code. Throws a `Failure` if the upgrade would suspend one, unless `accept`
 * names its workflow. The runs of a class that leaves are part of its data, which `checkClassChanges` has accepted.
 * The histories come from the voters: the gate's own copy of a recent run is the new code's work.
 */
export async function replayOpenRuns(group: GroupUpgrade, accept: ReadonlyArray<string>): Promise<void> {
  const { label, before } = group
  const reports = before.replicas.flatMap(({ partitions }) => partitions)
  if (reports.every(({ messaging }) => messaging === undefined)) return
  const { count, mismatches } = await replayAll(group).catch((cause: unknown) => {
    if (cause instanceof TrialOverrun) throw stuckRefusal(label, cause)
    throw refusal(
      `${label}could not replay the open runs: ${reasonOf(cause)}`,
      "check lockstep status, then run the same command again",
    )
  })
  if (count === 0) return
  print(
    `${label}new build: ${formatCountOf(count, "open run")} replayed, ${formatCount(mismatches.length)} do not match`,
  )
  const { suspended, accepted, refused } = Object.groupBy(mismatches, ({ state, method, remedy }) =>
    state === "suspended"
      ? "suspended"
      : remedy === undefined || accept.includes(method)
        ? "accepted"
        : "refused",
  )
  if (suspended !== undefined)
    printStderr(
      `${label}Warning: these runs are suspended, and stay so with the new build:${listOf(suspended)}`,
    )
  if (accepted !== undefined)
    printStderr(`${label}Warning: the new build will suspend these runs (accepted):${listOf(accepted)}`)
  if (refused === undefined) return
  const remedies = new Set(refused.map(({ remedy }) => remedy))
  const flags = new Set(refused.map(({ method }) => `--accept ${method}`))
  throw new Failure(
    "refused",
    `${label}the new build does not match the history of ${formatCountOf(refused.length, "open run")}. Nothing was changed.${listOf(refused)}`,
    printable(
      `${[...remedies].join("; ")}. Or wait until these runs have ended, or cancel them (lockstep runs cancel). To suspend them instead, add ${[...flags].join(" ")}`,
    ),
  )
}

async function replayAll({
  deployment: { connection, manifest, timeoutMs },
  candidate,
}: GroupUpgrade): Promise<{ readonly count: number; readonly mismatches: ReadonlyArray<Mismatch> }> {
  const code = { group: manifest.group, definitions: defineActors(candidate.actors) }
  const outboxes = await GroupOutboxes.open(connection, manifest.group, timeoutMs)
  const mismatches: Array<Mismatch> = []
  using trial = new Trial(manifest.watchdogCpuMsMax)
  let count = 0
  for await (const run of findRuns(outboxes ? [outboxes] : [], { states: OPEN_STATES, withHistory: true })) {
    count++
    const mismatch = findMismatch(openRunOf(run), code, trial)
    if (mismatch !== undefined) mismatches.push(mismatch)
  }
  return { count, mismatches }
}

function openRunOf(run: RunSummary): OpenRun {
  const { workflow: member, callerName, args, history, pending } = run
  return {
    ...run,
    member,
    callerName,
    args: latin1Of(args),
    history: latin1Of(history),
    pending: latin1Of(pending),
  }
}

/** Replays one run. Returns undefined if the code follows its history. Throws TrialOverrun. */
export function findMismatch(run: OpenRun, code: WorkflowCode, trial: Trial): Mismatch | undefined {
  const [{ state, type, key, member }, reason] = [run, trial.run(() => mismatchOf(run, code))]
  if (reason === undefined) return undefined
  const [id, remedy] = [formatRunId({ ...run, group: code.group }), trial.run(() => remedyOf(run, code))]
  return { id, state, method: `${type}.${member}`, key, reason, remedy }
}

function mismatchOf(run: OpenRun, code: WorkflowCode): string | undefined {
  const replayed = replayRun(run, code)
  return typeof replayed === "string" ? replayed : undefined
}

function remedyOf(run: OpenRun, code: WorkflowCode): string | undefined {
  const definition = code.definitions.get(run.type)
  if (definition === undefined) return undefined
  const [method, workflow] = [`${run.type}.${run.member}`, definition.members.get(run.member)?.workflow]
  if (workflow === undefined) return `keep the workflow ${method} under that name until its runs have ended`
  if (run.version > workflow.version) return `keep version ${run.version} of ${method} and its steps`
  // Without a history, only the arguments are left to mismatch.
  if (mismatchOf({ ...run, history: "" }, code) !== undefined)
    return `let ${method} accept the stored arguments, for example with a default for each new parameter`
  return `raise the version of ${method}, and keep the old steps for runs with a lower context.version`
}

function latin1Of(base64 = ""): string {
  return Buffer.from(base64, "base64").toString("latin1")
}

/** Returns an indented line for each of the first runs. `count` is the number of all. */
export function listOf(mismatches: ReadonlyArray<Mismatch>, count = mismatches.length): string {
  const lines = mismatches
    .slice(0, LISTED_RUNS_MAX)
    .flatMap(({ id, method, key, reason }) => [`${id}  ${method} of ${JSON.stringify(key)}`, `  ${reason}`])
  const more = count - LISTED_RUNS_MAX
  return [...lines, ...(more > 0 ? [`and ${formatCount(more)} more`] : [])]
    .map((line) => `\n  ${printable(line)}`)
    .join("")
}
