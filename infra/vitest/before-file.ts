// Runs before each test file, in the file's worker.
import { once } from "node:events"
import { connect, type Socket } from "node:net"
import { join, relative } from "node:path"
import { pid } from "node:process"
import { configureGlobal } from "fast-check"
import { afterAll, beforeEach, expect, inject } from "vitest"
import type { Progress } from "./hangs.ts"
import { startMeasuring } from "./times.ts"

/** Tests of disks and their faults use a real one. A failed chaos run also leaves its evidence there. */
const ON_DISK = /chaos|disk|storage|journal|evidence/

const file = relative(join(import.meta.dirname, "../.."), expect.getState().testPath ?? "")

// Outside a suite, a run may select single tests, or charge one file for loading the framework.
if (process.env["TEST_SUITE"] !== undefined && process.platform === "linux") afterAll(startMeasuring(file))

configureGlobal({ seed: inject("propertySeed") })

const memoryFolder = inject("memoryFolder")
if (memoryFolder !== undefined) {
  if (ON_DISK.test(file)) delete process.env["TMPDIR"]
  else process.env["TMPDIR"] = memoryFolder
}

// A worker that runs several files evaluates this module anew for each, and keeps its connection.
const worker: typeof globalThis & { progress?: Socket } = globalThis
if (worker.progress === undefined) {
  worker.progress = connect(inject("progressPort"), "127.0.0.1")
  await once(worker.progress, "connect")
  worker.progress.unref()
}

reportProgress(file)
beforeEach(({ task }) => reportProgress(`${file} > ${task.name}`))

function reportProgress(place: string): void {
  worker.progress?.write(`${JSON.stringify({ pid, place } satisfies Progress)}\n`)
}
