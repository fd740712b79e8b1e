import { findsMutants, SAMPLE } from "./mutant-tests.ts"

findsMutants(SAMPLE)
