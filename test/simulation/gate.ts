import { once } from "node:events"
import { Worker } from "node:worker_threads"
import { bundleSimulator } from "./bundle.ts"
import type { MutantJob, Verdict } from "./mutant.ts"
import type { Mutant } from "./mutant-list.ts"

/** The result of testing one mutant. */
export interface MutantResult {
  readonly mutant: Mutant
  /** The seed that killed the mutant, or undefined if it survived `seedsMax` worlds. */
  readonly seed: number | undefined
  /** The rules that the mutant broke. */
  readonly rules: ReadonlyArray<string>
  readonly detail: string
}

/** Runs the mutated simulator in a worker thread, on one world after another, until a rule breaks. */
export async function testMutant(mutant: Mutant, firstSeed: number): Promise<MutantResult> {
  const {
    mode = "state-machine",
    rateLimited = false,
    stuckCalls = false,
    unmounted = false,
    tables = false,
    transactions = false,
    seedsMax,
  } = mutant
  const trial: MutantJob = {
    limits: { mode, rateLimited, stuckCalls, unmounted, tables, transactions },
    firstSeed,
    seedsMax,
  }
  const worker = new Worker(await bundleSimulator("mutant.ts", mutant), { eval: true, workerData: trial })
  const [verdict] = (await once(worker, "message")) as [Verdict] // posted by mutant.ts
  await worker.terminate()
  return { mutant, ...verdict }
}

/** Tests the mutants from seed 0, two at a time. */
export async function testMutants(
  mutants: ReadonlyArray<Mutant>,
  onDone: (found: MutantResult) => void,
): Promise<ReadonlyArray<MutantResult>> {
  const results = new Map<Mutant, MutantResult>()
  const queue = [...mutants]
  const work = async (): Promise<void> => {
    for (let mutant = queue.shift(); mutant !== undefined; mutant = queue.shift()) {
      const found = await testMutant(mutant, 0)
      results.set(mutant, found)
      onDone(found)
    }
  }
  await Promise.all([work(), work()])
  return mutants.flatMap((mutant) => results.get(mutant) ?? [])
}
