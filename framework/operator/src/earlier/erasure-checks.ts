import { printable } from "@lockstep/core"
import { describeGroup } from "@lockstep/nats"
import { SnapshotFailed, type SnapshotRecord } from "@lockstep/runtime"
import { Failure } from "../text/failure.ts"
import { formatCountOf } from "../text/figures.ts"
import {
  downloadLatestSnapshot,
  erasedActorsIn,
  erasedNameOf,
  type SurveyedPartition,
  votingPartitionsOf,
} from "./erased-actors.ts"

// These are the checks for erased actors of `lockstep doctor`, `backup` and `restore`.

type Observation =
  | { readonly found: string; readonly remedy: string; readonly isWarning: true }
  | { readonly note: string }

/** A record of an archive. Only buckets hold actors. */
type ArchiveRecord = SnapshotRecord | { readonly _tag: "Group" }

const SEARCH_MS_MAX = 5000
const NAMED_MAX = 20
const PAGE = "docs/reference/erased-actors.md"

/** Finds the actors that earlier execution rules have erased, and warns if a group still follows such rules. */
export async function findErasedActors(
  group: Omit<SurveyedPartition, "log">,
): Promise<ReadonlyArray<Observation>> {
  const [{ connection, survey }, partitions] = [group, votingPartitionsOf(group)]
  if (partitions[0] === undefined) return []
  const { semantics = 0 } = await describeGroup(connection, partitions[0].log.group)
  const found: Array<Observation> = []
  const reports = survey.replicas.flatMap((replica) => replica.partitions)
  if (reports.some((one) => one.caughtUp && (one.semantics ?? 5) < 5))
    found.push({
      found: `group ${survey.group} still follows the execution rules of an earlier version, which may erase an actor`,
      remedy: `start every voter, or replace those that cannot run (${PAGE})`,
      isWarning: true,
    })
  const search = async (untilMs: number): Promise<boolean> => {
    for (const partition of partitions)
      for await (const record of downloadLatestSnapshot(partition)) {
        for (const actor of erasedActorsIn(record))
          found.push({
            found: `an earlier version of Lockstep has erased ${erasedNameOf(actor)}, because ${actor.reason}`,
            remedy: `run lockstep rescue (${PAGE}). After the import, the next checkpoint or backup ends this warning`,
            isWarning: true,
          })
        if (performance.now() > untilMs || found.length >= NAMED_MAX) return false
      }
    return true
  }
  const isComplete = await search(performance.now() + SEARCH_MS_MAX).catch((cause: unknown) => {
    if (cause instanceof SnapshotFailed) return false
    throw cause
  })
  if (isComplete || (semantics >= 5 && found.length === 0)) return found
  const note = `only a part of group ${survey.group} was searched for erased actors; lockstep rescue searches all of it`
  return [...found, { note }]
}

/** Passes on the records of a group's backup, and then calls `warn` if they lack erased actors. */
export async function* warningOfErased<Record extends ArchiveRecord>(
  records: AsyncIterable<Record>,
  { group, mode }: Pick<SurveyedPartition, "mode"> & { readonly group: string },
  warn: (text: string) => void,
): AsyncGenerator<Record> {
  let count = 0
  for await (const record of records) {
    if (record._tag === "Bucket" && mode.traits.decides === "votes") count += erasedActorsIn(record).length
    yield record
  }
  if (count > 0)
    warn(
      `Warning: the backup lacks ${formatCountOf(count, "erased actor")} of group ${group}. Keep the earlier backups, and run lockstep rescue (${PAGE}).`,
    )
}

/**
 * Rejects with a `Failure` if these records of state machines hold an erased actor. Call it before a restore deletes the
 * logs, which may have that actor's only copy.
 */
export async function checkNoneErased(records: AsyncIterable<ArchiveRecord>): Promise<void> {
  for await (const record of records)
    for (const actor of record._tag === "Bucket" ? erasedActorsIn(record) : [])
      throw new Failure(
        "refused",
        `the archive lacks actors that an earlier version of Lockstep has erased, such as ${printable(erasedNameOf(actor))}. --replace deletes the logs that may have their only copy. Nothing was changed.`,
        `save them with lockstep rescue, and then add --accept-erasure. Or use a backup from before the erasure (${PAGE})`,
      )
}
