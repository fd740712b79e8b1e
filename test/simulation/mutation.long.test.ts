import { findsMutants, SAMPLE } from "./mutant-tests.ts"
import { MUTANTS } from "./mutants.ts"

findsMutants(MUTANTS.filter((mutant) => !SAMPLE.includes(mutant)))
