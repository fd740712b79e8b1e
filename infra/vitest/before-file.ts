// Runs before each test file, in the file's worker, and waits for the file's turn (admission.ts).
import { once } from "node:events"
import { connect, type Socket } from "node:net"
import { getPriority, setPriority } from "node:os"
import { expect, inject } from "vitest"
import { isComputing } from "./schedule.ts"

const NICENESS = 5

// A file that only computes gets a lower priority, so that it uses the time in which the other files wait.
if (isComputing(expect.getState().testPath ?? "")) setPriority(Math.max(getPriority(), NICENESS))

// A worker that runs several files evaluates this module anew for each. The last file's connection holds a place.
const worker: typeof globalThis & { admission?: Socket } = globalThis
worker.admission?.destroy()
worker.admission = connect(inject("admissionPort"), "127.0.0.1")
await once(worker.admission, "data")
worker.admission.unref()
