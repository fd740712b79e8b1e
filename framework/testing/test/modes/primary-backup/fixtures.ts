import {
  ByteWriter,
  ClientId,
  OutcomeUnknown,
  Partition,
  ReplicaId,
  SessionId,
  writeReturnedOutcome,
} from "@lockstep/core"
import { encodeRecord, type JournalRecord, type TermReport } from "@lockstep/replication"
import type { CallRecord } from "../../../src/cluster/caller.ts"
import type { HistoryNode, TermAnnouncement } from "../../../src/modes/primary-backup/history-recorder.ts"

/** Returns the record of one command that returned `returned`. `id` is stored as its trace. */
export function recordOf(
  of: { readonly term: number; readonly position: number },
  id = `call ${of.term}/${of.position}`,
  returned: unknown = null,
): JournalRecord {
  const writer = new ByteWriter(64)
  writeReturnedOutcome(writer, returned)
  return {
    ...of,
    client: ClientId("c"),
    session: SessionId(1),
    number: of.position,
    count: 1,
    settledBelow: 0,
    traces: [id],
    outcomes: writer.take(),
    rows: [],
  }
}

/** Returns the encoded form of such a record. */
export function bytesOf(term: number, position: number, id?: string): Buffer {
  return encodeRecord(recordOf({ term, position }, id))
}

/** Builds `count` records of one term after `before`, and returns the last node. */
export function historyOf(term: number, count: number, before?: HistoryNode): HistoryNode {
  let last = before
  for (let i = 0; i < count; i++) {
    const record = recordOf({ term, position: (last?.record.position ?? 0) + 1 })
    last = { record, bytes: encodeRecord(record), before: last }
  }
  if (last === undefined) throw new RangeError("a history has a page")
  return last
}

/** Returns a replica's announcement of a term and its primary. */
export function announcement(
  report: Pick<TermReport, "term" | "position"> & {
    readonly primary?: string
    readonly lossWindow?: number
  },
  replica = "r0",
): TermAnnouncement {
  return {
    replica: ReplicaId(replica),
    report: {
      inSync: [],
      acknowledgements: 0,
      degraded: false,
      lossWindow: 0,
      ...report,
      primary: ReplicaId(report.primary ?? "r0"),
    },
  }
}

/** Returns a call that succeeded at position `seq`, with the given call and return times. */
export function answered(
  id: string,
  of: {
    readonly seq: number
    readonly at: readonly [calledAtMs: number, returnedAtMs: number]
    readonly client?: string
    readonly reads?: CallRecord["reads"]
    readonly call?: CallRecord["call"]
    readonly returned?: null | number
  },
): CallRecord {
  const [calledAtMs, returnedAtMs] = of.at
  return {
    id,
    caller: "c0.0",
    client: of.client ?? "c0-0",
    call: of.call ?? { member: "add", key: "a", args: [1] },
    reads: of.reads,
    calledAtMs,
    returnedAtMs,
    output: { returned: of.returned ?? null },
    seq: of.seq,
    errors: [],
    failedAtMs: [],
    tookEffect: "yes",
  }
}

/** Returns the same call with an unknown outcome. */
export function undecided(record: CallRecord): CallRecord {
  const command = { partition: Partition(0), session: 1, number: 1 }
  const error = new OutcomeUnknown({ needed: 1, testimonies: [], missing: [], command, detail: "late" })
  return { ...record, output: undefined, returnedAtMs: undefined, errors: [error], tookEffect: "unknown" }
}
