import { OPERATOR_SOURCE } from "@lockstep/core"
import { append, openLogTail } from "@lockstep/nats"
import { CheckpointCertificateScanner, encodeCheckpointRequest } from "@lockstep/replication"
import { codingOf, SnapshotFailed } from "@lockstep/runtime"
import type { HeldCheckpoint, PartitionAccess } from "./download.ts"

/**
 * Makes a state machine's replicas take a checkpoint after every entry that the log holds now. Waits until a
 * quorum has attested it, or a later one, in the log. Throws SnapshotFailed.
 */
export async function certifyCheckpoint(
  { connection, log, mode }: PartitionAccess,
  timeoutMs: number,
): Promise<ReadonlyArray<HeldCheckpoint>> {
  const request = await append(connection, { ...log, writer: OPERATOR_SOURCE }, encodeCheckpointRequest())
  if (request._tag !== "Appended")
    throw new SnapshotFailed(`no checkpoint could be requested: ${request.detail}`)
  const { promise, resolve, reject } = Promise.withResolvers<ReadonlyArray<HeldCheckpoint>>()
  const late = `the replicas did not agree on a checkpoint within ${timeoutMs / 1000} s`
  const timer = setTimeout(() => reject(new SnapshotFailed(late)), timeoutMs)
  // A download needs the checkpoint on disk: with shards, on enough disks to decode it.
  const quorum = { votes: mode.quorum, holders: Math.max(mode.quorum, codingOf(mode)?.data ?? 1) }
  let [scanner, next]: [CheckpointCertificateScanner | undefined, number] = [undefined, request.seq]
  const tail = openLogTail(
    connection,
    { ...log, from: () => next },
    {
      onLogInfo({ roster, rosterSince }) {
        scanner ??= new CheckpointCertificateScanner({ from: request.seq, roster, quorum })
        scanner.attached(request.seq, roster, rosterSince)
      },
      onUnavailable: () => undefined, // the tail retries
      onEntries(entries) {
        next = (entries.at(-1)?.seq ?? next) + 1
        scanner?.read(entries)
        const { durable, holders = [] } = scanner ?? {}
        if (durable !== undefined && durable.seq >= request.seq)
          resolve(holders.map((replica) => ({ replica, seq: durable.seq, state: durable.state })))
      },
    },
  )
  try {
    return await promise
  } finally {
    clearTimeout(timer)
    tail.close()
  }
}
