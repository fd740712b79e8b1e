import type { CanonicalValue } from "@lockstep/core"
import { compareHlcTimestamps, type decodeOperationRecord, type HlcTimestamp } from "@lockstep/replication"

/**
 * The value that a command of a CRDT test workload returns: the operation it performed, and the ids of the
 * earlier operations that it saw. The actor stores the id of every operation, so that later calls can list
 * the operations that they saw.
 */
export type CrdtWorkloadCommandResult = {
  /** Operation id. Unique to each execution, even of the same call. */
  readonly deed: string
  /**
   * Random name that identifies the call. If the call is executed more than once, every execution has the
   * same name.
   */
  readonly name: string
  readonly key: string
  readonly act: string
  readonly of: string
  readonly amount: number
  /** Ids of the operations that had already been applied to the actor when this command ran. */
  readonly saw: ReadonlyArray<string>
}

/** The result of a CRDT workload query: the actor's value and the ids of the operations it contains. */
export type CrdtWorkloadQueryResult = { readonly saw: ReadonlyArray<string>; readonly value: CanonicalValue }

/**
 * One executed write: the {@link CrdtWorkloadCommandResult} that the command returned, plus the causal
 * metadata (unique id, dependencies and timestamp) of the journal record that holds the write.
 */
export interface WriteOp
  extends
    Omit<CrdtWorkloadCommandResult, "saw">,
    Pick<ReturnType<typeof decodeOperationRecord>, "dot" | "after"> {
  readonly saw: ReadonlySet<string>
  readonly stamp: HlcTimestamp
  /** Virtual time at which the operation was recorded. */
  readonly atMs?: number
  /**
   * True if this write may conflict with operations that other replicas have already pruned. That can
   * happen after a disk loss, or if the writing replica was removed from the group. The checkers accept
   * additional results for such a write.
   */
  readonly isAfterLoss: boolean
  /** Index of the command among the commands that were written together in one journal record. */
  readonly index: number
}

export function isCrdtWorkloadCommandResult(value: unknown): value is CrdtWorkloadCommandResult {
  return typeof value === "object" && value !== null && "deed" in value && "saw" in value
}

export function isCrdtWorkloadQueryResult(value: unknown): value is CrdtWorkloadQueryResult {
  return typeof value === "object" && value !== null && "value" in value && "saw" in value
}

/**
 * Reference model of a CRDT workload. Computes an actor's expected value from its operations, using their
 * causal relations and ignoring their order in the list.
 */
export type CrdtModel = (ops: ReadonlyArray<WriteOp>) => CanonicalValue

/**
 * Reference model for the workload whose class has one field of each CRDT type. A write stays in effect
 * unless a later operation saw that write and removed or replaced its value.
 */
export const crdtFieldsModel: CrdtModel = (ops) => {
  const of = (...acts: ReadonlyArray<string>): ReadonlyArray<WriteOp> =>
    ops.filter(({ act }) => acts.includes(act))
  const tallies = Map.groupBy(notRemoved(of("tally"), of("forget")), (deed) => deed.of)
  return {
    count: sumOf(of("count")),
    things: namesOf(notRemoved(of("add"), of("remove"))),
    tallies: [...tallies].map(([name, all]) => [name, sumOf(all)] as const).toSorted(compareEntriesByKey),
    title: namesOf(of("title").filter(({ deed }) => !of("title").some(({ saw }) => saw.has(deed)))),
    latest: latestOf(of("latest")),
    flag: of("enable").some(({ deed }) => !of("disable").some(({ saw }) => saw.has(deed))),
  }
}

/** Model of the last-write-wins workload: each field holds its latest assignment. */
export const lastWriteWinsModel: CrdtModel = (ops) =>
  LAST_WRITE_WINS_FIELD_NAMES.map((field) => latestOf(ops.filter(({ act }) => act === field)))

/** The action that calls `context.delete()`. */
export const DELETE_ACT = "delete"

export const LAST_WRITE_WINS_FIELD_NAMES = ["red", "green", "blue"] as const

/**
 * Returns the operations in `ops` that are still in effect. An operation is cancelled if one of `removals`
 * targets the same element and had seen that operation.
 */
function notRemoved(ops: ReadonlyArray<WriteOp>, removals: ReadonlyArray<WriteOp>): ReadonlyArray<WriteOp> {
  return ops.filter(({ deed, of }) => !removals.some((other) => other.of === of && other.saw.has(deed)))
}

/**
 * Returns the value of a last-write-wins register after the assignments in `ops`. An assignment replaces
 * every assignment that it had seen. Among concurrent assignments, the latest timestamp wins.
 */
function latestOf(ops: ReadonlyArray<WriteOp>): string | null {
  const standing = ops.filter(({ deed }) => !ops.some(({ saw }) => saw.has(deed)))
  const [latest] = standing.toSorted((a, b) => compareHlcTimestamps(b.stamp, a.stamp) || b.index - a.index)
  return latest?.of ?? null
}

function sumOf(ops: ReadonlyArray<WriteOp>): number {
  return ops.reduce((sum, { amount }) => sum + amount, 0)
}

function namesOf(ops: ReadonlyArray<WriteOp>): ReadonlyArray<string> {
  return [...new Set(ops.map(({ of }) => of))].toSorted()
}

export function compareEntriesByKey([a]: readonly [string, number], [b]: readonly [string, number]): number {
  return a < b ? -1 : 1
}
