import { ClientId, digest, initialRoster, GroupName, Partition, ReplicaId, SessionId } from "@lockstep/core"
import {
  encodeRecord,
  type JournalRecord,
  type ReplicaOptions,
  type ReplicaOutput,
} from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { ReplicaStore } from "../../../src/modes/primary-backup/store.ts"
import { TermTracker } from "../../../src/modes/primary-backup/term-tracker.ts"
import { actorRowId } from "../../../src/storage/row.ts"

const roster = initialRoster([ReplicaId("r0")])
const terms = new TermTracker(
  {
    replication: "asynchronous",
    replicas: 1,
    inSyncMin: 1,
    acknowledgements: 0,
    below: "refuse",
    leaseMs: 1000,
    clockErrorMs: 100,
    backupTimeoutMs: 500,
  },
  roster,
)
const log = { seq: 1, chain: digest(""), chainBefore: digest(""), timeNs: 1n }

const KEYS = ["a", "b", "c"]
const [a = "", b = ""] = KEYS.map((key) => actorRowId("Counter", key))

/** Builds the record that a primary of `term` writes at `position`. */
function recordOf(position: number, term: number, count: number, bytes: Uint8Array): JournalRecord {
  return {
    position,
    term,
    client: ClientId("c"),
    session: SessionId(1),
    number: position,
    count,
    settledBelow: 0,
    traces: [],
    outcomes: Buffer.of(0),
    rows: KEYS.map((key) => ({ type: "Counter", key, id: actorRowId("Counter", key), bytes })),
  }
}

/** Creates a store whose checkpoint reader counts row reads. */
function opened(options: Partial<ReplicaOptions> = {}) {
  const rows = new Map<string, Uint8Array>()
  let reads = 0
  const read = (wanted: string): Uint8Array | undefined => {
    reads++
    return rows.get(wanted)
  }
  const store = new ReplicaStore({
    group: GroupName("g"),
    partition: Partition(0),
    logId: "log",
    roster,
    replica: ReplicaId("r0"),
    definitions: new Map(),
    determinism: "guarded",
    checkpointEveryBatches: 1000,
    shelf: { read, rows: () => rows },
    ...options,
  })
  let position = 0
  return {
    store,
    reads: () => reads,
    /** Commits a record of `count` commands that sets every actor's row to `bytes`. */
    commit: (count: number, bytes: Uint8Array) => {
      position++
      const record = recordOf(position, 1, count, bytes)
      store.append([{ record, bytes: encodeRecord(record) }])
      return [...store.commit(position)]
    },
    /** Takes and persists a checkpoint. */
    checkpoint: () => {
      store.wantsCheckpoint = true
      const changes = store.checkpoint(log, terms)
      for (const [row, bytes] of changes?.rows ?? []) if (bytes !== undefined) rows.set(row, bytes)
      store.persisted(position)
    },
  }
}

describe("truncated records that are still in the journal", () => {
  const written = (position: number, term: number) => {
    const record = recordOf(position, term, 1, Buffer.of(position))
    return { record, bytes: encodeRecord(record) }
  }

  it("block the next checkpoint, so that a restart cannot replay them after it", () => {
    const { store, commit } = opened()
    commit(1, Buffer.of(1))
    store.append([written(2, 1)])
    const { write } = store.truncate(1) as ReplicaOutput & { readonly _tag: "Journal" } // truncation writes to the journal
    store.append([written(2, 2)])
    for (const _ of store.commit(2)) void _
    store.wantsCheckpoint = true
    expect(store.checkpoint(log, terms)).toBeUndefined()
    store.journaled(write)
    expect(store.checkpoint(log, terms)).toMatchObject({ seq: 2 })
  })

  it("are skipped on restore if their term is older than the previous record's", () => {
    const journal = [written(1, 1), written(2, 3), written(3, 2)].map(({ bytes }) => bytes)
    const { store } = opened({ journal })
    store.restore(undefined, terms)
    expect([store.history.last, store.history.lastTerm]).toEqual([2, 3])
  })
})

describe("a restored record", () => {
  it("keeps no part of the journal's buffer, which holds a whole segment", () => {
    const segment = encodeRecord(recordOf(1, 1, 1, Buffer.alloc(100, 7)))
    const { store } = opened({ journal: [segment] })
    store.restore(undefined, terms)
    segment.fill(0)
    for (const _ of store.commit(1)) void _
    expect(store.row(a, "committed")?.at(-1)).toBe(7)
  })
})

describe("a store checkpoint", () => {
  it("is taken incrementally, and ignores records committed after it started", () => {
    const [atOnce, inParts] = [opened(), opened({ checkpointRows: 1 })]
    for (const { commit, store } of [atOnce, inParts]) {
      commit(1, Buffer.of(1))
      store.wantsCheckpoint = true
    }
    const expected = atOnce.store.checkpoint(log, terms)
    expect(expected?.rows.size).toBe(KEYS.length)
    const { store, commit } = inParts
    expect(store.checkpoint(log, terms)).toBeUndefined()
    for (let row = 1; row < KEYS.length; row++) {
      expect([store.needsContinue(), store.needsContinue()]).toEqual([true, false])
      commit(1, Buffer.of(2))
      expect(store.checkpoint(log, terms)).toBeUndefined()
      store.continueCheckpoint()
    }
    expect(store.checkpoint(log, terms)).toEqual(expected)
    expect(store.needsContinue()).toBe(false)
    store.persisted(1)
    expect(store.row(a, "all")).toEqual(Buffer.of(2))
  })

  it("is completed by the time the next one is due", () => {
    const { store, commit } = opened({ checkpointRows: 1, checkpointEveryBatches: 2 })
    commit(1, Buffer.of(1))
    commit(1, Buffer.of(1))
    expect(store.checkpoint(log, terms)).toBeUndefined()
    commit(1, Buffer.of(2))
    commit(1, Buffer.of(2))
    store.continueCheckpoint()
    expect(store.checkpoint(log, terms)).toMatchObject({ seq: 2 })
  })

  it("is completed when the state digest is read, and excludes later records", () => {
    const { store, commit } = opened({ checkpointRows: 1 })
    const twin = opened()
    for (const one of [twin, { store, commit }]) {
      one.commit(1, Buffer.of(1))
      one.store.wantsCheckpoint = true
    }
    const expected = twin.store.checkpoint(log, terms)
    expect(store.checkpoint(log, terms)).toBeUndefined()
    commit(1, Buffer.of(2))
    twin.commit(1, Buffer.of(2))
    expect(store.digest()).toBe(twin.store.digest())
    expect(store.checkpoint(log, terms)).toEqual(expected)
  })

  it("counts as persisted when an earlier attempt at the same position is", () => {
    const { store, commit } = opened({ checkpointRows: 1 })
    commit(1, Buffer.of(1))
    store.wantsCheckpoint = true
    expect(store.checkpoint(log, terms)).toBeUndefined()
    store.persisted(1)
    expect(store.checkpoint(log, terms)).toMatchObject({ seq: 1 })
    expect(store.lastCheckpoint.position).toBe(1)
  })

  it("counts as persisted even if later ones were taken while the disk was slow", () => {
    const { store, commit } = opened()
    for (const position of [1, 2, 3]) {
      commit(1, Buffer.of(position))
      store.wantsCheckpoint = true
      expect(store.checkpoint(log, terms)).toMatchObject({ seq: position })
      for (let tick = 0; tick < 40; tick++) store.tick()
    }
    expect(store.persisted(1)).toEqual([{ _tag: "Trim", below: 1 }])
    expect(store.lastCheckpoint.position).toBe(1)
    expect(store.row(a, "all")).toEqual(Buffer.of(3))
    expect(store.persisted(3)).toEqual([{ _tag: "Trim", below: 2 }])
    expect(store.persisted(2)).toEqual([])
    expect(store.lastCheckpoint.position).toBe(3)
    expect(store.history.first).toBe(2)
  })
})

describe("a replica store", () => {
  it("takes a checkpoint after 250,000 commands, however few records hold them", () => {
    const { store, commit } = opened()
    commit(249_999, Buffer.of(1))
    expect(store.checkpoint(log, terms)).toBeUndefined()
    commit(1, Buffer.of(2))
    expect(store.checkpoint(log, terms)).toMatchObject({ seq: 2 })
    commit(1, Buffer.of(3))
    store.persisted(2)
    expect(store.checkpoint(log, terms)).toBeUndefined()
  })

  it("keeps only the encoded bytes of a committed record, for shipping", () => {
    const { store, commit } = opened()
    expect(commit(1, Buffer.of(1))).toMatchObject([{ record: { position: 1 } }])
    expect(store.history.at(1)).toBeUndefined()
    expect(store.history.from(1, 1000)).toHaveLength(1)
  })

  it("does not retain the message buffer that a row arrived in", () => {
    const { store, commit, checkpoint } = opened()
    const message = Buffer.alloc(1_000_000, 7)
    commit(1, message.subarray(10, 20))
    checkpoint()
    const row = store.row(a, "all")
    expect(row).toEqual(Buffer.alloc(10, 7))
    expect(row?.buffer.byteLength).toBeLessThan(100)
  })

  it("returns the latest row, and reads the disk only if it is not cached", () => {
    const { store, commit, checkpoint, reads } = opened({ actorBytesMax: 10_000 })
    for (const value of [1, 2, 3]) {
      commit(1, Buffer.of(value))
      checkpoint()
      for (const id of [a, b, a, b]) expect(store.row(id, "all")).toEqual(Buffer.of(value))
    }
    expect(reads()).toBe(0)
    const { store: without, ...other } = opened({ actorBytesMax: 0 })
    other.commit(1, Buffer.of(1))
    other.checkpoint()
    for (const id of [a, b, a, b]) expect(without.row(id, "all")).toEqual(Buffer.of(1))
    expect(other.reads()).toBe(4)
  })
})
