import { defineActors } from "@lockstep/actor"
import {
  BatchWriter,
  ClientId,
  decodeEnvelope,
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
import {
  erasureCoded,
  type ReplicaOptions,
  type ReplicaOutput,
  type ReplicaProtocol,
  type ReplicationMode,
  stateMachine,
} from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { byzantine, Counter } from "../../counter.ts"
import { at } from "../../harness/now.ts"

const client = ClientId("someone--rqhmv")
const voters = ["r0", "r1", "r2"].map(ReplicaId)
const roster = initialRoster(voters)
const coded = stateMachine({
  faults: 1,
  faultModel: "byzantine",
  checkpoints: erasureCoded({ data: 2, parity: 1 }),
})

function replica(mode: ReplicationMode, more: Partial<ReplicaOptions> = {}): ReplicaProtocol {
  return mode.replica({
    group: GroupName("group"),
    partition: Partition(0),
    roster,
    logId: "log",
    replica: ReplicaId("r0"),
    definitions: defineActors([Counter]),
    determinism: "guarded",
    checkpointEveryBatches: 1,
    ...more,
  })
}

function entry(seq: number, payload: Uint8Array, source = `client.${client}`): Entry {
  return { seq, timeNs: BigInt(seq), source, payload }
}

function batch(number = 1): Uint8Array {
  const writer = new BatchWriter()
  writer.add("Counter", "add", "a", encodeIntoSharedBuffer([1]), undefined)
  return writer.seal({ client, session: SessionId(1), number, settledBelow: 0 })
}

/** Returns a checkpoint after entry 2, as a peer with full copies stores it. */
function checkpoint() {
  const entries = [entry(1, CORE_ENTRIES.encode("Opening", { client, number: 0 })), entry(2, batch())]
  const outputs = step(replica(byzantine), entries)
  const kept = outputs.find((output) => output._tag === "Persist")
  if (kept === undefined) throw new Error("a checkpoint was due")
  const rows = [...kept.changes.rows].flatMap(([id, bytes]) =>
    bytes === undefined ? [] : [[id, bytes] as const],
  )
  return { header: kept.changes.header, rows: new Map(rows) }
}

function step(protocol: ReplicaProtocol, entries: ReadonlyArray<Entry>): ReadonlyArray<ReplicaOutput> {
  protocol.step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 0 })
  return protocol.step({ _tag: "Entries", entries })
}

/**
 * Starts a replica from the checkpoint and changes the roster. Returns whether its new attestation claims
 * durability.
 */
function claims(mode: ReplicationMode, more: Partial<ReplicaOptions>, kept: "kept" | "not kept"): boolean {
  const restored = replica(mode, { restore: checkpoint(), ...more })
  const next = CORE_ENTRIES.encode("Reconfiguration", { roster: { ...roster, epoch: Epoch(2) } })
  step(restored, [entry(2, batch()), entry(3, next, OPERATOR_SOURCE)])
  // With shards, the roster change also causes a checkpoint.
  const told = kept === "kept" ? [2, 3].flatMap((seq) => restored.step({ _tag: "Persisted", seq })) : []
  const ticks = [1, 2, 3, 4].flatMap((nowMs) => restored.step({ _tag: "Tick" }, at(nowMs)))
  const attested = [...told, ...ticks].flatMap((output) => (output._tag === "Append" ? [output.bytes] : []))
  const envelope = decodeEnvelope(attested.at(-1) ?? Buffer.alloc(0))
  if (envelope._tag !== "Attestation") throw new Error("it attests the checkpoint")
  return envelope.durable
}

describe("a replica started from a checkpoint", () => {
  const shelf = { read: () => undefined, rows: () => [] }

  it("attests it as durable if it is on its disk", () => {
    expect(claims(byzantine, { shelf }, "not kept")).toBe(true)
  })

  it("does not attest it as durable without a disk, or before its shards are persisted", () => {
    expect(claims(byzantine, {}, "not kept")).toBe(false)
    expect(claims(coded, { shelf }, "not kept")).toBe(false)
    expect(claims(coded, { shelf }, "kept")).toBe(true)
  })
})
