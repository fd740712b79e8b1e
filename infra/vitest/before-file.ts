// Runs before each isolated test file, in the file's own process, and waits for the file's turn (admission.ts).
import { once } from "node:events"
import { connect } from "node:net"
import { getPriority, setPriority } from "node:os"
import { expect, inject } from "vitest"
import { isComputing } from "./schedule.ts"

const NICENESS = 5

// A file that only computes gets a lower priority, so that it uses the time in which the other files wait.
if (isComputing(expect.getState().testPath ?? "")) setPriority(Math.max(getPriority(), NICENESS))

const admission = connect(inject("admissionPort"), "127.0.0.1")
await once(admission, "data")
admission.unref()
