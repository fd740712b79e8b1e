// Runs before each long test file, in the file's own process. A file that only computes gets a lower priority, so
// that it uses the time in which the other files wait.
import { getPriority, setPriority } from "node:os"
import { expect } from "vitest"
import { isComputing } from "./schedule.ts"

const NICENESS = 5

if (isComputing(expect.getState().testPath ?? "")) setPriority(Math.max(getPriority(), NICENESS))
