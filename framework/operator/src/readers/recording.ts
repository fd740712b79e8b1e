import { appendFileSync, createReadStream, existsSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { type Entry, Malformed } from "@lockstep/core"
import { openLogTail } from "@lockstep/nats"
import { decodeCheckpointHeader } from "@lockstep/replication"
import { decodeFrames, encodeFrame, type SnapshotRecord } from "@lockstep/runtime"
import { downloadLatestSnapshot, type ReplayOrigin, type SurveyedPartition } from "./erased-actors.ts"

/** Copies a partition's latest checkpoint to a folder, and then each later entry, out of the reach of truncation. */
export async function record(partition: SurveyedPartition, folder: string): Promise<Disposable> {
  const { checkpoint, log } = filesOf(partition, folder)
  let seq = 0
  for await (const one of downloadLatestSnapshot(partition)) {
    if (one._tag === "Partition" && one.header.length > 0) ({ seq } = decodeCheckpointHeader(one.header))
    appendFileSync(checkpoint, encodeFrame(one))
  }
  writeFileSync(log, "")
  const onEntries = (entries: ReadonlyArray<Entry>): void => {
    try {
      appendFileSync(log, encodeFrame(entries))
      seq = entries.at(-1)?.seq ?? seq
    } catch {
      tail.close() // a replay reads the rest from the log, or says that it is gone
    }
  }
  const tail = openLogTail(
    partition.connection,
    { ...partition.log, from: () => seq + 1 },
    { onLogInfo() {}, onUnavailable() {}, onEntries },
  )
  return { [Symbol.dispose]: () => tail.close() }
}

/** Returns undefined unless `folder` has a recording of the partition. */
export function recordingIn(folder: string, partition: SurveyedPartition): ReplayOrigin | undefined {
  const { checkpoint, log } = filesOf(partition, folder)
  if (!existsSync(log)) return undefined
  return { snapshot: framesIn<SnapshotRecord>(checkpoint), entries: framesIn<Array<Entry>>(log) }
}

function framesIn<Frame>(file: string): AsyncIterable<Frame> {
  return {
    async *[Symbol.asyncIterator]() {
      try {
        for await (const { value } of decodeFrames(createReadStream(file))) yield value as Frame // `record` wrote it
      } catch (cause) {
        if (!(cause instanceof Malformed)) throw cause // the last frame may be torn
      }
    },
  }
}

function filesOf({ log }: SurveyedPartition, folder: string): Record<"checkpoint" | "log", string> {
  const name = join(folder, `${log.group}-${log.partition}`)
  return { checkpoint: `${name}.checkpoint-1`, log: `${name}.log-1` }
}
