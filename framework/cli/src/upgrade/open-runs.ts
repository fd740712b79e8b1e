import { defineActors, type RunState } from "@lockstep/actor"
import { findRuns, GroupOutboxes, OPEN_STATES } from "@lockstep/operator/readers"
import { errorMessageOf, Failure, formatCount, formatCountOf } from "@lockstep/operator/text"
import { replayRun, type WorkflowCode } from "@lockstep/replication"
import { type RunSummary, Trial, TrialOverrun } from "@lockstep/runtime"
import { printable } from "../terminal.ts"
import { print, printStderr } from "../subcommand.ts"
import { type GroupUpgrade, refusal, stuckRefusal } from "./plan.ts"

/** A run whose history the new code does not follow. */
interface Mismatch {
  readonly id: string
  readonly state: RunState
  /** The workflow, as `Type.method`. */
  readonly method: string
  readonly key: string
  readonly reason: string
  /** The change of code that would let the run go on. Undefined if the group will not host the run's class. */
  readonly remedy: string | undefined
}

const LISTED_RUNS_MAX = 5

/**
 * Replays a group's open runs with the new code. Throws a `Failure` if the upgrade would suspend one, unless `accept`
 * names its workflow. The runs of a class that leaves are part of its data, which `checkClassChanges` has accepted.
 * The histories come from the voters: the gate's own copy of a recent run is the new code's work.
 */
export async function replayOpenRuns(group: GroupUpgrade, accept: ReadonlyArray<string>): Promise<void> {
  const { label, before } = group
  const reports = before.replicas.flatMap(({ partitions }) => partitions)
  if (reports.every(({ messaging }) => messaging?.openRuns === undefined)) return
  const { count, mismatches } = await replayAll(group).catch((cause: unknown) => {
    if (cause instanceof TrialOverrun) throw stuckRefusal(label, cause)
    throw refusal(
      `${label}could not replay the open runs: ${errorMessageOf(cause)}`,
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
    const [{ id, state, type, key, workflow }, reason] = [run, trial.run(() => mismatchOf(run, code))]
    count++
    if (reason === undefined) continue
    const remedy = trial.run(() => remedyOf(run, code))
    mismatches.push({ id, state, method: `${type}.${workflow}`, key, reason, remedy })
  }
  return { count, mismatches }
}

function mismatchOf(run: RunSummary, code: WorkflowCode): string | undefined {
  const { workflow: member, callerName } = run
  const replayed = replayRun(
    {
      ...run,
      member,
      callerName,
      args: latin1Of(run.args),
      history: latin1Of(run.history),
      pending: latin1Of(run.pending),
    },
    code,
  )
  return typeof replayed === "string" ? replayed : undefined
}

function remedyOf(run: RunSummary, code: WorkflowCode): string | undefined {
  const definition = code.definitions.get(run.type)
  if (definition === undefined) return undefined
  const [method, workflow] = [`${run.type}.${run.workflow}`, definition.members.get(run.workflow)?.workflow]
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

function listOf(mismatches: ReadonlyArray<Mismatch>): string {
  const lines = mismatches
    .slice(0, LISTED_RUNS_MAX)
    .flatMap(({ id, method, key, reason }) => [`${id}  ${method} of ${JSON.stringify(key)}`, `  ${reason}`])
  const more = mismatches.length - LISTED_RUNS_MAX
  return [...lines, ...(more > 0 ? [`and ${formatCount(more)} more`] : [])]
    .map((line) => `\n  ${printable(line)}`)
    .join("")
}
