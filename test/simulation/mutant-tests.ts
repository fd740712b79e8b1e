import { describe, expect, it } from "vitest"
import { testMutant } from "./gate.ts"
import type { Mutant } from "./mutant-list.ts"
import { MUTANTS } from "./mutants.ts"

/** The first mutant of each simulator. It shows that the simulator can still fail. */
export const SAMPLE = [
  ...Map.groupBy(MUTANTS, ({ mode = "state-machine", rateLimited, stuckCalls }) =>
    [mode, rateLimited, stuckCalls].join(),
  ).values(),
].flatMap((mutants) => mutants.slice(0, 1))

export function findsMutants(mutants: ReadonlyArray<Mutant>): void {
  describe.concurrent("the simulator finds the deliberate bug", () => {
    // If the recorded seed misses the bug, thousands of other worlds may be tried.
    it.each(mutants)("$name", { timeout: 900_000 }, async (mutant) => {
      const { name, seedsMax } = mutant
      const { seed, rules } = await testMutant(mutant, mutant.seed)
      expect(seed, `${name} survived ${seedsMax} worlds, starting at seed ${mutant.seed}`).toBeDefined()
      expect(rules).not.toEqual([])
      if (seed !== mutant.seed) process.stderr.write(`${name}: update its seed to ${seed}\n`)
    })
  })
}
