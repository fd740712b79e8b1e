// Runs before each test file, in the file's worker, and waits for the file's turn (admission.ts).
import { once } from "node:events"
import { connect, type Socket } from "node:net"
import { getPriority, setPriority } from "node:os"
import { join, relative } from "node:path"
import { pid } from "node:process"
import { beforeEach, expect, inject } from "vitest"
import type { Progress } from "./hangs.ts"
import { isComputing } from "./schedule.ts"

const NICENESS = 5

/** Tests of disks and their faults use a real one. A failed chaos run also leaves its evidence there. */
const ON_DISK = /chaos|disk|storage|journal|evidence/

const file = relative(join(import.meta.dirname, "../.."), expect.getState().testPath ?? "")

// A file that only computes gets a lower priority, so that it uses the time in which the other files wait.
if (isComputing(file)) setPriority(Math.max(getPriority(), NICENESS))

const memoryFolder = inject("memoryFolder")
if (memoryFolder !== undefined) {
  if (ON_DISK.test(file)) delete process.env["TMPDIR"]
  else process.env["TMPDIR"] = memoryFolder
}

// A worker that runs several files evaluates this module anew for each. The last file's connection holds a place.
const worker: typeof globalThis & { admission?: Socket } = globalThis
worker.admission?.destroy()
worker.admission = connect(inject("admissionPort"), "127.0.0.1")
await once(worker.admission, "data")
worker.admission.unref()

reportProgress(file)
beforeEach(({ task }) => reportProgress(`${file} > ${task.name}`))

function reportProgress(place: string): void {
  worker.admission?.write(`${JSON.stringify({ pid, place } satisfies Progress)}\n`)
}
