// Chooses the seed of all property tests in a run. The gate has a fixed one, so that only a change can fail it. The
// full tier looks for new faults with a fresh one. `PROPERTY_SEED` repeats a run.
import { randomInt } from "node:crypto"
import type { TestProject } from "vitest/node"
import { SUITES } from "./suites.ts"

declare module "vitest" {
  interface ProvidedContext {
    readonly propertySeed: number
  }
}

const FIXED_SEED = 1

/** Vitest's global setup. `before-file.ts` passes the seed to fast-check. */
export function setup(project: TestProject): void {
  const seed = propertySeedOf(process.env)
  project.provide("propertySeed", seed)
  if (seed !== FIXED_SEED) console.log(`To repeat this run's property tests, set PROPERTY_SEED=${seed}`)
}

export function propertySeedOf({ PROPERTY_SEED: given, TEST_SUITE: suite = "" }: NodeJS.ProcessEnv): number {
  if (given === undefined)
    return SUITES.includes(suite) ? propertySeedOf({ PROPERTY_SEED: "fresh" }) : FIXED_SEED
  if (given === "fresh") return randomInt(FIXED_SEED + 1, 2 ** 31)
  if (!/^-?\d{1,10}$/.test(given))
    throw new Error(`PROPERTY_SEED must be an integer or "fresh", not "${given}".`)
  return Number(given)
}
