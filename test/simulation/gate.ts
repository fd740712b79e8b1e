import { once } from "node:events"
import { readFile } from "node:fs/promises"
import { fileURLToPath } from "node:url"
import { Worker } from "node:worker_threads"
import { rolldown } from "rolldown"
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

const PROGRAM = fileURLToPath(new URL("mutant.ts", import.meta.url))

/** Runs the mutated simulator in a worker thread, on one world after another, until a rule breaks. */
export async function testMutant(mutant: Mutant, firstSeed: number): Promise<MutantResult> {
  const { mode = "state-machine", rateLimited = false, seedsMax } = mutant
  const trial: MutantJob = { limits: { mode, rateLimited }, firstSeed, seedsMax }
  const worker = new Worker(await programWith(mutant), { eval: true, workerData: trial })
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

/**
 * Bundles the mutated simulator. Resolving, transforming and loading two hundred modules would be half the
 * cost of most mutants.
 */
async function programWith({ name, file, find, replace }: Mutant): Promise<string> {
  let patched = 0
  const patch = async (id: string): Promise<string | undefined> => {
    if (!id.replaceAll("\\", "/").endsWith(`/framework/${file}`)) return undefined
    const [before = "", after, ...others] = (await readFile(id, "utf8")).split(find)
    if (after === undefined || others.length > 0)
      throw new Error(`The patch of ${name} must match ${file} exactly once.`)
    patched++
    return before + replace + after
  }
  const bundle = await rolldown({
    input: PROGRAM,
    platform: "node",
    resolve: { conditionNames: ["@lockstep/source"] },
    transform: { decorator: { legacy: true, emitDecoratorMetadata: true } },
    tsconfig: false,
    plugins: [{ name: "mutant", load: patch }],
  })
  const { output } = await bundle.generate({ format: "cjs", keepNames: true })
  await bundle.close()
  if (patched !== 1) throw new Error(`Mutant ${name} changes ${file}, which the simulator does not load.`)
  return output[0].code
}
