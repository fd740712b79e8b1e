import { parentPort, workerData } from "node:worker_threads"
import type { ScenarioConstraints } from "@lockstep/testing"
import { attempt } from "./worker.ts"

/** The worlds in which a mutant is tested. */
export interface MutantJob {
  readonly limits: ScenarioConstraints
  readonly firstSeed: number
  readonly seedsMax: number
}

/** The first world that broke a rule, if any, and the rules that it broke. */
export interface Verdict {
  readonly seed: number | undefined
  readonly rules: ReadonlyArray<string>
  readonly detail: string
}

/** Runs in a worker thread of the mutation gate, on mutated sources. */
function judge({ limits, firstSeed, seedsMax }: MutantJob): Verdict {
  for (let seed = firstSeed; seed < firstSeed + seedsMax; seed++) {
    const run = attempt(seed, limits)
    const failures = "rule" in run ? [run] : run.failures
    const [first] = failures
    if (first !== undefined)
      return { seed, rules: [...new Set(failures.map(({ rule }) => rule))], detail: first.detail }
  }
  return { seed: undefined, rules: [], detail: "" }
}

parentPort?.postMessage(judge(workerData as MutantJob)) // passed by gate.ts
