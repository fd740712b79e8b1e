import { describe, expect, it } from "vitest"
import { testMutant } from "./gate.ts"
import { MUTANTS } from "./mutants.ts"

describe.concurrent("the simulator finds the deliberate bug", () => {
  // If the recorded seed misses the bug, thousands of other worlds may be tried.
  it.each(MUTANTS)("$name", { timeout: 900_000 }, async (mutant) => {
    const { name, seedsMax } = mutant
    const { seed, rules } = await testMutant(mutant, mutant.seed)
    expect(seed, `${name} survived ${seedsMax} worlds, starting at seed ${mutant.seed}`).toBeDefined()
    expect(rules).not.toEqual([])
    if (seed !== mutant.seed) process.stderr.write(`${name}: update its seed to ${seed}\n`)
  })
})
