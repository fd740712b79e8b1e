import { actorRowId, classVersionsOf, isTombstone, KeyIndex, OUTBOX_CLASS } from "@lockstep/actor"
import { invariant, PAGE_TYPE, type Partition } from "@lockstep/core"
import { type CheckpointReader, type StoredActors, TransactionalOutbox } from "@lockstep/replication"
import {
  type ClassData,
  countClassData,
  type PartitionData,
  readKeys,
  storedShapesOf,
} from "../classes/class-data.ts"
import type { ClassShape } from "../classes/class-shape.ts"
import { CLASS_CENSUS } from "../control/questions.ts"
import { serve } from "../control/serve.ts"
import type { ClassCensus } from "../group/class-census.ts"
import type { OpenedPartitions } from "../group/shape-history.ts"
import { type Interruptible, runInSlices, type SliceLimits } from "../timing/time-slicer.ts"
import type { HostedPartitions } from "./hosted-partitions.ts"
import type { ReplicaHost } from "./replica-host.ts"
import type { ReplicaSetup } from "./replica-parts.ts"

type GroupSetup = Pick<ReplicaSetup, "connection" | "group" | "replica" | "definitions" | "history">

/** An operator waits for a census, so it gets most of the thread, in slices that callers hardly notice. */
const CENSUS_SLICES: SliceLimits = { shareMax: 0.9, sliceMsMax: 20 }

export function openedPartitionsOf(
  setup: GroupSetup,
  partitions: ReadonlyArray<ReplicaHost>,
): OpenedPartitions {
  return {
    statuses: partitions.map(({ status }) => status),
    readData: () => startingDataOf(setup, partitions),
  }
}

/** Returns what a replica's partitions have on their disks, before they have heard from the log or from a peer. */
function startingDataOf(
  setup: GroupSetup,
  partitions: ReadonlyArray<ReplicaHost>,
): ReadonlyArray<PartitionData> {
  // A state machine loads no rows until its build is active.
  const isUnloaded = [...setup.definitions.values()].some(({ mode }) => mode.traits.executes === "all")
  return partitions.flatMap(({ status, checkpointRows, partition }) => {
    const actors = isUnloaded
      ? checkpointRows && actorsIn(checkpointRows)
      : (status.journaled ?? status.stored)?.()
    return actors === undefined ? [] : dataOf(setup, partition, actors)
  })
}

/**
 * Tells operators what the replica stores of some classes, until the connection closes. A damaged row leaves a request
 * unanswered; the protocol handles that row when it needs it.
 */
export function serveClassCensus(setup: GroupSetup, hosted: HostedPartitions): void {
  const { connection, group, replica } = setup
  let isCounting = false
  serve(CLASS_CENSUS, { connection, group: group.group, replica }, (asked) => {
    if (isCounting) return undefined // the asker repeats its request
    isCounting = true
    const partitions = hosted.all
    const isCurrent = (): boolean =>
      partitions.every(
        ({ live, isClosing, status }) =>
          live && !isClosing && status.caughtUp && status.build?.executes !== false,
      )
    return runInSlices(censusOf(setup, partitions, asked), CENSUS_SLICES, isCurrent).finally(
      () => (isCounting = false),
    )
  })
}

function* censusOf(
  setup: GroupSetup,
  partitions: ReadonlyArray<ReplicaHost>,
  asked: ReadonlyArray<string>,
): Interruptible<Omit<ClassCensus, "replicas">> {
  const { definitions, history } = setup
  const hosted = classVersionsOf(definitions)
  const data = partitions.flatMap(({ status: { stored, messaging }, partition }) => {
    const actors = stored?.()
    return actors === undefined ? [] : dataOf(setup, partition, actors, messaging?.().outbox)
  })
  // The rows outlive the history, which a restore or a new disk loses.
  const withRows = data.flatMap(({ actors }) => [...(actors.types?.() ?? [])])
  const removed = new Set([
    ...history.removed,
    ...withRows.filter((type) => !hosted.has(type) && type !== PAGE_TYPE),
  ])
  const classes: Array<ClassData> = []
  for (const type of [...new Set(asked.filter((one) => hosted.has(one))), ...removed])
    classes.push(yield* countClassData(type, data))
  const stored: Array<ClassShape> = []
  for (const type of removed)
    if (type !== OUTBOX_CLASS.type && asked.includes(type))
      stored.push(...(yield* storedShapesOf(type, data)))
  return { classes, shapes: history.removedShapes, stored }
}

function dataOf(
  setup: GroupSetup,
  partition: Partition,
  actors: StoredActors,
  loaded?: TransactionalOutbox,
): PartitionData {
  let outbox = loaded
  return {
    actors,
    *outbox() {
      return (outbox ??= yield* outboxIn(actors, setup, partition))
    },
  }
}

function actorsIn(checkpoint: CheckpointReader): StoredActors {
  const keys = new KeyIndex(checkpoint, () => [])
  const isActor = (id: string): boolean => {
    const row = checkpoint.read(id)
    return row !== undefined && !isTombstone(row)
  }
  return {
    read: (type, key) => checkpoint.read(actorRowId(type, key)),
    keysOf: (type) => keys.keysOf(type, isActor),
  }
}

/** Loads a copy of the outbox from its rows, which a build without messaging stores like those of a class. */
function* outboxIn(
  actors: StoredActors,
  { group, definitions }: GroupSetup,
  partition: Partition,
): Interruptible<TransactionalOutbox> {
  const logId = group.logIds[partition] ?? ""
  const { partitions } = group
  const outbox = new TransactionalOutbox({
    group: group.group,
    partition,
    partitions,
    logId,
    definitions,
    quorum: 1,
  })
  for (const key of yield* readKeys(actors, OUTBOX_CLASS.type)) {
    const row = actors.read(OUTBOX_CLASS.type, key)
    invariant(row instanceof Uint8Array, "the outbox is stored as plain rows")
    outbox.load(key, row)
    yield
  }
  return outbox
}
