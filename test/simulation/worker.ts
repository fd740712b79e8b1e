import { parentPort } from "node:worker_threads"
import {
  type RuleFailure,
  type SimulationResult,
  runSeed,
  type ScenarioConstraints,
  Totals,
} from "@lockstep/testing"

/** A range of seeds to run, sent in one message. */
export interface Job {
  readonly from: number
  readonly count: number
  readonly limits: ScenarioConstraints
}

export interface Done {
  readonly totals: Totals
  /** Seeds that broke a rule, and the rules. */
  readonly failed: ReadonlyArray<{ readonly seed: number; readonly rules: ReadonlyArray<string> }>
  /** The trace hash by seed. Hashes are equal if the same events happened at the same times. */
  readonly traces: ReadonlyArray<readonly [seed: number, hash: string]>
}

/** One seed in a hundred is run twice: equal traces show that the simulator is deterministic. */
const REPEAT_EVERY = 100

/** Runs the seeds of a job. */
export function runJob({ from, count, limits }: Job): Done {
  const totals = new Totals()
  const failed: Array<Done["failed"][number]> = []
  const traces: Array<Done["traces"][number]> = []
  for (let seed = from; seed < from + count; seed++) {
    const run = attempt(seed, limits)
    if ("rule" in run) {
      failed.push({ seed, rules: [`${run.rule}: ${run.detail}`] })
      continue
    }
    totals.add(run)
    traces.push([seed, run.traceHash])
    const rules = [...new Set(run.failures.map(({ rule }) => rule))]
    if (seed % REPEAT_EVERY === 0) {
      totals.repeated++
      if (runSeed(seed, limits).traceHash !== run.traceHash) rules.push("the simulator is deterministic")
    }
    if (rules.length > 0) failed.push({ seed, rules })
  }
  return { totals, failed, traces }
}

/** Runs one seed. An exception is returned as a rule failure. */
export function attempt(seed: number, limits: ScenarioConstraints): SimulationResult | RuleFailure {
  try {
    return runSeed(seed, limits)
  } catch (cause) {
    return { rule: "the simulator does not throw", detail: String(cause) }
  }
}

parentPort?.on("message", (job: Job) => parentPort?.postMessage(runJob(job)))
