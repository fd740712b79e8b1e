import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { type Connection, updateStream } from "@lockstep/nats"
import { onTestFinished, vi } from "vitest"
import type * as Survey from "../src/readers/status/survey.ts"

/** Makes the replicas report like those of 0.2.0, whose checkpoints can erase an actor. */
export function asOldSurvey(real: typeof Survey): typeof Survey {
  const collectGroupStatus: typeof real.collectGroupStatus = async (...args) => {
    const found = await real.collectGroupStatus(...args)
    for (const replica of found.replicas) {
      Object.assign(replica, { salvages: undefined })
      for (const partition of replica.partitions) Object.assign(partition, { semantics: 4 })
    }
    return found
  }
  return { ...real, collectGroupStatus }
}

/** Marks a log as one of 0.2.0. Returns an empty folder, which the test may stub as `TMPDIR`. */
export async function pretendOldLog(connection: Connection, stream: string): Promise<string> {
  await updateStream(connection, stream, (config) => ({
    ...config,
    metadata: { ...config.metadata, "lockstep.semantics": "4" },
  }))
  const folder = mkdtempSync(join(tmpdir(), "lockstep-test-"))
  onTestFinished(() => {
    vi.unstubAllEnvs()
    rmSync(folder, { recursive: true })
  })
  return folder
}
