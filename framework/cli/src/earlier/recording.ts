import { createReadStream, existsSync, globSync, statSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { type Entry, Malformed } from "@lockstep/core"
import type { LogRef } from "@lockstep/nats"
import type { ReplayOrigin } from "@lockstep/operator/earlier"
import { decodeFrames, type SnapshotRecord } from "@lockstep/runtime"

// A recording is a folder with a partition's checkpoint and the entries after it. The commands of Lockstep 0.3.0 wrote one
// before they made replicas of 0.2.0 take a checkpoint. It may have the only copy of an erased actor.

/** Returns undefined unless `folder` has a recording of the partition. */
export function recordingIn(folder: string, { group, partition }: LogRef): ReplayOrigin | undefined {
  const stem = join(folder, `${group}-${partition}`)
  if (!existsSync(`${stem}.log-1`)) return undefined
  return {
    snapshot: framesIn<SnapshotRecord>(`${stem}.checkpoint-1`),
    entries: framesIn<Array<Entry>>(`${stem}.log-1`),
  }
}

/** Returns the temporary folders with recordings of a group, oldest first. An interrupted command did not name its own. */
export function findRecordings(group: string): ReadonlyArray<string> {
  const files = globSync(`lockstep-recording-*/${group}-*.checkpoint-1`, { cwd: tmpdir() })
    .map((file) => join(tmpdir(), file))
    .toSorted((a, b) => statSync(a).mtimeMs - statSync(b).mtimeMs)
  return [...new Set(files.map((file) => dirname(file)))]
}

function framesIn<Frame>(file: string): AsyncIterable<Frame> {
  return {
    async *[Symbol.asyncIterator]() {
      try {
        for await (const { value } of decodeFrames(createReadStream(file))) yield value as Frame // as recorded
      } catch (cause) {
        if (!(cause instanceof Malformed)) throw cause // the last frame may be torn
      }
    },
  }
}
