import { defineActors } from "@lockstep/actor"
import {
  BatchWriter,
  ClientId,
  type Digest,
  digest,
  encodeIntoSharedBuffer,
  type Entry,
  Epoch,
  initialRoster,
  GroupName,
  OPERATOR_SOURCE,
  Partition,
  ReplicaId,
  SessionId,
  CORE_ENTRIES,
} from "@lockstep/core"
import type { ReplicaOptions, ReplicaOutput, ReplicaProtocol } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { byzantine, Counter } from "../../counter.ts"

const client = ClientId("someone--rqhmv")
const ACTORS = 10

const OPTIONS = {
  group: GroupName("group"),
  partition: Partition(0),
  roster: initialRoster(["r0", "r1", "r2"].map(ReplicaId)),
  logId: "log",
  replica: ReplicaId("r0"),
  definitions: defineActors([Counter]),
  determinism: "guarded",
} as const

/**
 * Returns a replica that checkpoints `checkpointRows` rows per step, every `checkpointEveryBatches` batches.
 */
function replica(
  checkpointRows?: number,
  checkpointEveryBatches = 2,
  more: Partial<ReplicaOptions> = {},
): ReplicaProtocol {
  const protocol = byzantine.replica({
    ...OPTIONS,
    checkpointEveryBatches,
    ...(checkpointRows !== undefined && { checkpointRows }),
    ...more,
  })
  protocol.step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 0 })
  read(protocol, entry(1, CORE_ENTRIES.encode("Opening", { client, number: 0 })))
  return protocol
}

function entry(seq: number, payload: Uint8Array, source = `client.${client}`): Entry {
  return { seq, timeNs: BigInt(seq), source, payload }
}

/** Returns a batch with one command for each of `actors` actors. */
function batch(seq: number, actors = ACTORS): Entry {
  const writer = new BatchWriter()
  for (let i = 0; i < actors; i++)
    writer.add("Counter", "add", `key ${i}`, encodeIntoSharedBuffer([1]), undefined)
  const number = 1 + (seq - 2) * ACTORS
  return entry(seq, writer.seal({ client, session: SessionId(1), number, settledBelow: 0 }))
}

function read(protocol: ReplicaProtocol, ...entries: ReadonlyArray<Entry>): ReadonlyArray<ReplicaOutput> {
  return protocol.step({ _tag: "Entries", entries })
}

function goOn(protocol: ReplicaProtocol): ReadonlyArray<ReplicaOutput> {
  return protocol.step({ _tag: "Continue" })
}

const tags = (outputs: ReadonlyArray<ReplicaOutput>): ReadonlyArray<string> =>
  outputs.map(({ _tag }) => _tag).filter((tag) => tag !== "Send")

const kept = (outputs: ReadonlyArray<ReplicaOutput>) =>
  outputs.flatMap((output) => (output._tag === "Persist" ? [output.changes] : []))

/** Returns the entries `from` to `to`, each with a command for every actor. */
const batches = (from: number, to: number): ReadonlyArray<Entry> =>
  Array.from({ length: to - from + 1 }, (_, i) => batch(from + i))

/** Returns the reference checkpoint after five batches, taken in one step. */
function atOnce() {
  const [changes] = kept(read(replica(undefined, 5), ...batches(2, 6)))
  if (changes === undefined) throw new Error("a checkpoint was due")
  return changes
}

describe("an incremental checkpoint", () => {
  it("is taken while commands continue, and reflects the state at its position", () => {
    const protocol = replica(3, 5)
    expect(tags(read(protocol, ...batches(2, 6)))).toEqual(["Continue"])
    // A checkpoint in progress does not delay votes, and `Continue` is requested only once.
    expect(read(protocol, batch(7, 1)).map(({ _tag }) => _tag)).toEqual(["Send"])
    expect(tags(goOn(protocol))).toEqual(["Continue"])
    const last = goOn(protocol)
    expect(tags(last)).toEqual(["Persist", "Append"])
    const [changes] = kept(last)
    const { seq, state, rows } = atOnce()
    expect(changes).toMatchObject({ seq, state })
    expect(changes?.rows).toEqual(rows)
    expect(goOn(protocol)).toEqual([])
  })

  it("is completed by the time the next one is due, even with few commands", () => {
    const protocol = replica(1, 5)
    read(protocol, ...batches(2, 6))
    // Ten rows: one is taken immediately, then two with each of five batches.
    const outputs = [7, 8, 9, 10, 11].map((seq) => tags(read(protocol, batch(seq, 1))))
    expect(outputs).toEqual([[], [], [], [], ["Persist", "Append", "Persist", "Append"]])
  })

  /** Returns two peers' attestations as the next log entries. */
  function attested(by: ReplicaProtocol, seq: number, state: Digest): ReadonlyArray<Entry> {
    const { chain } = by.status
    return ["r1", "r2"].map((name, i) => {
      const said = { replica: ReplicaId(name), epoch: Epoch(1), seq, chain, state, durable: true }
      return entry(seq + 1 + i, CORE_ENTRIES.encode("Attestation", said), `replica.${name}`)
    })
  }

  it("is compared with attestations that arrived before it was complete", () => {
    const { seq, state } = atOnce()
    const onProbation = replica(4, 5, { probation: "open" })
    read(onProbation, ...batches(2, seq))
    expect(tags(read(onProbation, ...attested(onProbation, seq, state)))).not.toContain("Trusted")
    expect(tags(goOn(onProbation))).toEqual(["Continue"])
    expect(tags(goOn(onProbation))).toEqual(["Persist", "Trusted"])
    const wrong = replica(9, 5)
    read(wrong, ...batches(2, seq))
    read(wrong, ...attested(wrong, seq, digest("another state")))
    const outputs = goOn(wrong)
    expect(tags(outputs)).toEqual(["Persist", "Append", "Rejoin"])
    expect(outputs.at(-1)).toMatchObject({ report: { reason: "state-diverged" } })
    // The replica casts no more votes.
    expect(read(wrong, batch(seq + 3))).toEqual([])
  })

  it("is completed immediately at an upgrade, because no more entries may follow", () => {
    const protocol = replica(1)
    const upgrade = (seq: number, number: number, version: number): Entry =>
      entry(
        seq,
        CORE_ENTRIES.encode("Upgrade", { number, versions: new Map([["Counter", version]]) }),
        OPERATOR_SOURCE,
      )
    read(protocol, upgrade(2, 1, 1), batch(3), batch(4))
    const outputs = read(protocol, upgrade(5, 2, 2))
    expect(kept(outputs).map(({ seq }) => seq)).toEqual([4, 5])
  })
})

describe("a checkpoint triggered by log bytes", () => {
  /** The bytes counted for an entry. */
  const sizeOf = ({ payload, source }: Entry): number => payload.length + source.length + 48
  const size = sizeOf(batch(2))

  it("is taken at the entry that reaches the threshold, regardless of the batch count", () => {
    const protocol = replica(undefined, 1000, { checkpointEveryBytes: 3 * size })
    expect(kept(read(protocol, ...batches(2, 9))).map(({ seq }) => seq)).toEqual([4, 7])
    const almost = replica(undefined, 1000, { checkpointEveryBytes: 3 * size + 1 })
    // The first checkpoint also counts the session opening.
    expect(kept(read(almost, ...batches(2, 9))).map(({ seq }) => seq)).toEqual([4, 8])
  })

  it("counts malformed entries, which also fill the log, but not attestations", () => {
    const garbage = (seq: number): Entry => entry(seq, Buffer.alloc(size))
    const protocol = replica(undefined, 1000, { checkpointEveryBytes: 3 * size })
    expect(kept(read(protocol, garbage(2), garbage(3), garbage(4))).map(({ seq }) => seq)).toEqual([4])
    const said = { replica: ReplicaId("r1"), epoch: Epoch(1), seq: 4, chain: digest("c"), state: digest("s") }
    const attested = Array.from({ length: 500 }, (_, i) =>
      entry(5 + i, CORE_ENTRIES.encode("Attestation", { ...said, durable: true }), "replica.r1"),
    )
    expect(kept(read(protocol, ...attested))).toEqual([])
  })

  it("is not due if another checkpoint was taken in between", () => {
    const protocol = replica(undefined, 2, { checkpointEveryBytes: 3 * size })
    expect(kept(read(protocol, ...batches(2, 9))).map(({ seq }) => seq)).toEqual([3, 5, 7, 9])
  })

  it("is at the same position on a replica that started from a checkpoint", () => {
    const options = { checkpointEveryBytes: 3 * size }
    const [first] = kept(read(replica(undefined, 1000, options), ...batches(2, 4)))
    if (first === undefined) throw new Error("a checkpoint was due")
    const restore = {
      header: first.header,
      rows: [...first.rows].map(([id, bytes]) => [id, bytes ?? Buffer.of()] as const),
    }
    const later = byzantine.replica({ ...OPTIONS, checkpointEveryBatches: 1000, ...options, restore })
    later.step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 4 })
    expect(kept(read(later, ...batches(4, 9))).map(({ seq }) => seq)).toEqual([7])
  })

  it("is at the same position on a replica that started from an upgrade's checkpoint and skips that entry", () => {
    const options = { checkpointEveryBytes: 3 * size }
    const upgrade = entry(
      2,
      CORE_ENTRIES.encode("Upgrade", { number: 1, versions: new Map([["Counter", 1]]) }),
      OPERATOR_SOURCE,
    )
    const protocol = replica(undefined, 1000, options)
    const [first] = kept(read(protocol, upgrade))
    if (first === undefined) throw new Error("an upgrade has a checkpoint")
    const rows = [...first.rows].map(([id, bytes]) => [id, bytes ?? Buffer.of()] as const)
    const restore = { header: first.header, rows }
    const later = byzantine.replica({ ...OPTIONS, checkpointEveryBatches: 1000, ...options, restore })
    later.step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 2 })
    const small = Array.from({ length: 200 }, (_, i) => batch(3 + i, 1))
    const taken = kept(read(protocol, ...small)).map(({ seq }) => seq)
    expect(taken.length).toBeGreaterThan(5)
    expect(kept(read(later, upgrade, ...small)).map(({ seq }) => seq)).toEqual(taken)
  })

  it("is completed by the time the next one is due, even with few commands", () => {
    const protocol = replica(1, 1000, { checkpointEveryBytes: 3 * size })
    read(protocol, ...batches(2, 4))
    const small = sizeOf(batch(5, 1))
    const untilDue = Math.ceil((3 * size) / small)
    const outputs = Array.from({ length: untilDue }, (_, i) => read(protocol, batch(5 + i, 1)))
    expect(kept(outputs.flat()).map(({ seq }) => seq)).toEqual([4, 4 + untilDue])
  })
})
