import { type GroupName, Partition } from "@lockstep/core"
import type { Connection } from "../connection/connection.ts"
import { isPermitted } from "../log/account.ts"
import { readStreamInfo } from "../log/stream.ts"
import { updateStream } from "../log/stream-update.ts"
import { streamName } from "../log/subjects.ts"

/** This metadata key of a group's first log lists every class that its replicas have hosted, separated by commas. */
const HOSTED_KEY = "lockstep.hosted_classes"

/** Returns the classes that a group is known to have hosted. Rejects with LogUnavailable. */
export async function readHostedClasses(
  connection: Connection,
  group: GroupName,
): Promise<ReadonlyArray<string>> {
  return hostedIn((await readStreamInfo(connection, streamName(group, Partition(0))))?.config.metadata)
}

/** Records that a group hosts these classes, if the NATS user may update its streams. Rejects with LogUnavailable. */
export async function recordHostedClasses(
  connection: Connection,
  group: GroupName,
  classes: ReadonlyArray<string>,
): Promise<void> {
  const [stream, recorded] = [streamName(group, Partition(0)), await readHostedClasses(connection, group)]
  if (classes.every((type) => recorded.includes(type))) return
  if (!(await isPermitted(connection, "UPDATE", stream))) return
  await updateStream(connection, stream, ({ metadata }) => ({
    metadata: { ...metadata, [HOSTED_KEY]: [...new Set([...hostedIn(metadata), ...classes])].join() },
  }))
}

function hostedIn(metadata: Readonly<Record<string, string>> = {}): ReadonlyArray<string> {
  return metadata[HOSTED_KEY]?.split(",") ?? []
}
