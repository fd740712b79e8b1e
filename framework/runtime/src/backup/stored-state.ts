import { existsSync, readdirSync } from "node:fs"
import { type ActorClass, defineActors } from "@lockstep/actor"
import {
  EMPTY_BUCKET,
  GroupName,
  initialRoster,
  invariant,
  Partition,
  ReplicaId,
  STATE_TREE_BUCKET_COUNT,
} from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import {
  bucketOfRow,
  type CheckpointChanges,
  type CheckpointTransferSource,
  type ReplicaInput,
  type ReplicationMode,
  transferRepliesTo,
  type TransferReply,
  type TransferRequest,
} from "@lockstep/replication"
import { classShapeOf } from "../classes/class-shape.ts"
import { OFFER } from "../control/questions.ts"
import { serve } from "../control/serve.ts"
import { FolderConfirmation } from "../storage/folder-confirmation.ts"
import { isGenerationPending } from "../storage/disk-generation.ts"
import { LogExecutionHistory } from "../storage/executed-logs.ts"
import { readJournal } from "../storage/journal-reader.ts"
import { CheckpointStore } from "../storage/store.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { CheckpointTransfers } from "../transport/transfers.ts"
import { type Offer, offeredCheckpointOf, type OfferRequest } from "../reports/offer.ts"
import { fileStemOf, isPutAside } from "../storage/file-names.ts"

interface WaitingReplica {
  readonly actors: ReadonlyArray<ActorClass>
  readonly group?: string
  readonly replica: string
  readonly dataDir?: string
}

/**
 * Tells operators which data a replica holds while its group does not exist, and serves that data for a
 * rebuild. Changes no checkpoint and no journal, because the log may yet come back.
 */
export function serveStoredState(connection: Connection, options: WaitingReplica): Disposable {
  const [group, replica] = [GroupName(options.group ?? "main"), ReplicaId(options.replica)]
  const definitions = [...defineActors(options.actors).values()]
  const opened = new Map<number, StoredPartition>()
  const answer = (request: OfferRequest): Offer => {
    const stored = storedPartitionsOf(options.dataDir, { group, replica })
    const partitions = Math.max(-1, ...stored) + 1
    const mode = definitions[0]?.mode.kind ?? ""
    const offer = { isRunning: false, partitions, mode, shapes: definitions.map(classShapeOf) }
    if (request._tag !== "Checkpoint") return offer
    const { partition } = request
    if (!stored.includes(partition)) return { ...offer, obstacle: "has no data" }
    try {
      const place = { group, replica, partition: Partition(partition) }
      if (!opened.has(partition)) opened.set(partition, new StoredPartition(connection, place, options))
      return { ...offer, ...opened.get(partition)?.offer }
    } catch (cause) {
      return { ...offer, obstacle: `cannot read its data (${String(cause)})` }
    }
  }
  const unsubscribe = serve(OFFER, { connection, group, replica }, answer)
  return {
    [Symbol.dispose]() {
      unsubscribe()
      for (const partition of opened.values()) partition.close()
    },
  }
}

function storedPartitionsOf(
  dataDir: string | undefined,
  { group, replica }: Omit<ReplicaLocation, "partition">,
): ReadonlyArray<number> {
  const names = dataDir !== undefined && existsSync(dataDir) ? readdirSync(dataDir) : []
  return names.flatMap((name) => {
    const index = Number.parseInt(name.slice(group.length + 1), 10)
    return name.startsWith(`${group}-${index}-${replica}.`) && !isPutAside(name) ? index : []
  })
}

/** One partition's files, served to operators as checkpoints. */
class StoredPartition {
  readonly offer: Pick<Offer, "logId" | "checkpoints" | "executed" | "obstacle" | "isConfirmed">
  readonly #transfers: CheckpointTransfers

  constructor(connection: Connection, place: ReplicaLocation, { actors, dataDir = "" }: WaitingReplica) {
    const definitions = defineActors(actors)
    const mode = [...definitions.values()][0]?.mode as ReplicationMode // a host rejects any other mode
    const folder = { dataDir, place, mode }
    const { logId, kept, changes } = withStore(folder, (store) => {
      store.finishInstallation()
      const headers = store.headers()
      const newest = headers.at(-1)
      const journal = readJournal(dataDir, { ...place, logId: newest?.log })
      const options = {
        ...place,
        logId: journal.logId ?? "",
        definitions,
        shelf: store,
        journal: journal.records,
      }
      const restore = newest && { restore: { header: newest.header, rows: store.rows() } }
      const roster = initialRoster([place.replica])
      const replayed = mode.uses.includes("journal")
        ? checkpointOf(mode.replica({ ...options, ...restore, roster, determinism: "guarded" }))
        : undefined
      return { logId: options.logId, kept: headers, changes: replayed }
    })
    const obstacle = doubtAbout(dataDir, { ...place, logId })
    this.offer = {
      logId,
      checkpoints: (changes === undefined ? kept : [changes]).map(offeredCheckpointOf),
      executed: new LogExecutionHistory(dataDir, { ...place, logId }).protocolOptions().before?.seq ?? 0,
      isConfirmed: new FolderConfirmation(dataDir, place).isValid,
      ...(obstacle !== undefined && { obstacle }),
    }
    const overlay = changes && withChanges(changes, kept.at(-1)?.seq ?? 0)
    function* read(_: string, request: TransferRequest): Generator<TransferReply> {
      try {
        yield* withStore(folder, (store) => [...transferRepliesTo(overlay?.(store) ?? store, request)])
      } catch {
        yield { _tag: "Gone", seq: request.seq } // the operator's command names this replica
      }
    }
    this.#transfers = new CheckpointTransfers(connection, place, { read }, () => undefined)
  }

  close(): void {
    this.#transfers.close()
  }
}

/** Opens the checkpoints only for `work`, because the replica renames the file when it joins a restored log. */
function withStore<Result>(
  {
    dataDir,
    place,
    mode,
  }: { readonly dataDir: string; readonly place: ReplicaLocation; readonly mode: ReplicationMode },
  work: (store: CheckpointStore) => Result,
): Result {
  const store = new CheckpointStore(
    dataDir,
    { ...place, logId: "" },
    mode.storage === "shards" ? "large" : "small",
  )
  try {
    return work(store)
  } finally {
    store.close()
  }
}

/** Returns the checkpoint of everything in the protocol's journal, or undefined if the stored one covers it. */
function checkpointOf(protocol: ReturnType<ReplicationMode["replica"]>): CheckpointChanges | undefined {
  for (let input: ReplicaInput = { _tag: "Checkpoint", reason: "log-lost" }; ; input = { _tag: "Continue" }) {
    const outputs = protocol.step(input)
    for (const output of outputs) {
      invariant(output._tag !== "Rejoin" && output._tag !== "Halt", "the stored state is damaged")
      if (output._tag === "Persist") return output.changes
    }
    if (!outputs.some(({ _tag }) => _tag === "Continue")) return undefined
  }
}

/** Presents `changes` as a checkpoint on top of the stored one at position `base`. */
function withChanges(
  changes: CheckpointChanges,
  base: number,
): (store: CheckpointStore) => CheckpointTransferSource {
  const changed = Map.groupBy(changes.rows, ([id]) => bucketOfRow(id))
  return (store) => ({
    manifest(seq) {
      if (seq !== changes.seq) return undefined
      const before = store.manifest(base)?.buckets
      const buckets = Array.from(
        { length: STATE_TREE_BUCKET_COUNT },
        (_, index) => changes.buckets.get(index) ?? before?.[index] ?? EMPTY_BUCKET,
      )
      return { header: changes.header, buckets }
    },
    bucket(_, index) {
      const rows = new Map(store.bucket(base, index))
      for (const [id, bytes] of changed.get(index) ?? [])
        if (bytes === undefined) rows.delete(id)
        else rows.set(id, bytes)
      return rows
    },
  })
}

/** Returns what the marker files say against the partition's data. */
function doubtAbout(dataDir: string, of: ReplicaLocation & { readonly logId: string }): string | undefined {
  // A folder without a write does not name its log, so a marker of any log counts.
  const markers = readdirSync(dataDir).filter((name) => name.startsWith(`${fileStemOf(of)}.disk.${of.logId}`))
  if (markers.some((name) => /\.lost[^.]*$/.test(name))) return "was recovering from a lost disk"
  return isGenerationPending({ ...of, dataDir })
    ? "has replaced its disk, and taken no write since"
    : undefined
}
