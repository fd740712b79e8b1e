import { defineActors } from "@lockstep/actor"
import {
  type Attestation,
  BatchWriter,
  bucketDigest,
  bucketOf,
  ClientId,
  decodeEnvelope,
  digest,
  encodeIntoSharedBuffer,
  type Entry,
  Epoch,
  initialChainHash,
  initialRoster,
  GroupName,
  OPERATOR_SOURCE,
  Partition,
  ReplicaId,
  type Roster,
  SessionId,
  CORE_ENTRIES,
} from "@lockstep/core"
import {
  encodeCheckpointHeader,
  erasureCoded,
  type ReplicaInput,
  type AnyReplicaOptions,
  type ReplicaOutput,
  type ReplicaProtocol,
  stateMachine,
} from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { encodeBucket } from "../../../src/storage/bucket.ts"
import { Checkpointer } from "../../../src/modes/state-machine/checkpoint.ts"
import { CheckpointShards } from "../../../src/modes/state-machine/shards.ts"
import { Counter } from "../../counter.ts"
import { at } from "../../harness/now.ts"

const client = ClientId("someone--rqhmv")
const [r0, r1, r2, r3] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2"), ReplicaId("r3")]
const first = initialRoster([r0, r1, r2])
const coding = { data: 2, parity: 1 }
const coded = stateMachine({ faults: 1, faultModel: "byzantine", checkpoints: erasureCoded(coding) })

function replica(more: Partial<AnyReplicaOptions> = {}): ReplicaProtocol {
  return coded.replica({
    group: GroupName("group"),
    partition: Partition(0),
    roster: first,
    logId: "log",
    replica: r0,
    definitions: defineActors([Counter]),
    determinism: "guarded",
    checkpointEveryBatches: 1,
    ...more,
  })
}

function attach(
  protocol: ReplicaProtocol,
  more: Partial<ReplicaInput & { _tag: "Attached" }> = {},
): ReadonlyArray<ReplicaOutput> {
  return protocol.step({ _tag: "Attached", logId: "log", firstSeq: 1, lastSeq: 0, ...more })
}

function read(protocol: ReplicaProtocol, ...entries: ReadonlyArray<Entry>): ReadonlyArray<ReplicaOutput> {
  return protocol.step({ _tag: "Entries", entries })
}

/** Runs `count` ticks, 500 ms apart. */
function ticks(protocol: ReplicaProtocol, count: number): ReadonlyArray<ReplicaOutput> {
  return Array.from({ length: count }, (_, i) => protocol.step({ _tag: "Tick" }, at(i * 500))).flat()
}

function entry(seq: number, payload: Uint8Array, source = `client.${client}`): Entry {
  return { seq, timeNs: BigInt(seq), source, payload }
}

function batch(number: number): Uint8Array {
  const writer = new BatchWriter()
  writer.add("Counter", "add", "a", encodeIntoSharedBuffer([1]), undefined)
  return writer.seal({ client, session: SessionId(1), number, settledBelow: 0 })
}

function attestations(outputs: ReadonlyArray<ReplicaOutput>): ReadonlyArray<Attestation> {
  return outputs
    .filter((output) => output._tag === "Append")
    .map(({ bytes }) => decodeEnvelope(bytes))
    .filter((envelope) => envelope._tag === "Attestation")
}

/** Builds the position of a checkpoint. */
function position(seq: number, roster: Roster, versions: ReadonlyMap<string, number> = new Map()) {
  const schema = { number: 0, versions }
  return {
    seq,
    chain: digest("chain"),
    chainBefore: initialChainHash("log"),
    timeNs: 1n,
    roster,
    schema,
    since: 0,
  }
}

describe("after a change of shard slots, shards", () => {
  it("are never attested as durable for a checkpoint of which the replica has none", () => {
    const second: Roster = { epoch: Epoch(2), voters: [r0, r1, r3], standbys: [] }
    const protocol = replica({ replica: r3 })
    attach(protocol)
    const outputs = read(
      protocol,
      entry(1, CORE_ENTRIES.encode("Opening", { client, number: 0 })),
      entry(2, batch(1)),
    )
    const kept = outputs.filter((output) => output._tag === "Persist")
    expect(kept.map(({ changes }) => changes.rows.size)).toEqual([0]) // a non-voter stores no shard
    // The roster changes during the disk write.
    read(protocol, entry(3, CORE_ENTRIES.encode("Reconfiguration", { roster: second }), OPERATOR_SOURCE))
    const said = attestations([...protocol.step({ _tag: "Persisted", seq: 2 }), ...ticks(protocol, 8)])
    expect(said.filter(({ seq, durable }) => seq === 2 && durable)).toEqual([])
  })

  it("are fetched after a second roster change and a full restart, using the intermediate epoch's certificate", () => {
    const second: Roster = { epoch: Epoch(2), voters: [r0, r1, r3], standbys: [r2] }
    const third: Roster = { epoch: Epoch(3), voters: [r0, r1, r3], standbys: [] }
    const taken = position(100, second, new Map([["Counter", 1]]))
    const header = encodeCheckpointHeader({ ...taken, root: digest("root") })
    const word = (who: ReplicaId, seq: number): Entry => {
      const { chain } = taken
      const said = { replica: who, epoch: Epoch(2), seq: 100, chain, state: digest(header), durable: true }
      return entry(seq, CORE_ENTRIES.encode("Attestation", said), `replica.${who}`)
    }
    const requests = (known: Roster, shardOf = header): ReadonlyArray<ReplicaOutput> => {
      const protocol = replica({ roster: known, shardOf, shardHeaders: [header, shardOf] })
      const outputs = [
        ...attach(protocol, { firstSeq: 100, lastSeq: 104, roster: third, rosterSince: 104 }),
        ...read(
          protocol,
          entry(100, batch(7)),
          word(r0, 101),
          word(r1, 102),
          word(r3, 103),
          entry(104, CORE_ENTRIES.encode("Reconfiguration", { roster: third }), OPERATOR_SOURCE),
        ),
        ...ticks(protocol, 40),
      ]
      return outputs.filter(({ _tag }) => _tag === "Request")
    }
    expect(requests(second)).not.toEqual([]) // the group was created in the previous epoch
    expect(requests(first)).not.toEqual([]) // the header on disk still names that epoch
    const unattested = encodeCheckpointHeader({ ...taken, seq: 104, roster: third, root: digest("root") })
    expect(requests(first, unattested)).not.toEqual([]) // an earlier header on disk does
  })

  it("are fetched on the certificate of a roster whose entry is truncated, if the metadata names that roster", () => {
    const second: Roster = { epoch: Epoch(2), voters: [r0, r1, r2, r3], standbys: [] }
    const third: Roster = { epoch: Epoch(3), voters: [r0, r1, r2], standbys: [r3] }
    const said = { epoch: Epoch(2), seq: 100, chain: digest("chain"), state: digest("state"), durable: true }
    const requests = (current: Roster, earlier: ReadonlyArray<Roster>): ReadonlyArray<ReplicaOutput> => {
      const protocol = replica({ replica: r2 })
      const earlierRosters = earlier.map((roster) => ({ roster, since: roster === first ? undefined : 90 }))
      attach(protocol, { firstSeq: 100, lastSeq: 103, roster: current, rosterSince: 103, earlierRosters })
      for (const [i, who] of [r0, r3].entries())
        read(
          protocol,
          entry(101 + i, CORE_ENTRIES.encode("Attestation", { ...said, replica: who }), `replica.${who}`),
        )
      return ticks(protocol, 4).filter(({ _tag }) => _tag === "Request")
    }
    expect(requests(third, [first, second])).not.toEqual([])
    expect(requests(third, [])).toEqual([]) // an earlier version of Lockstep has written the metadata
    expect(requests({ ...third, epoch: Epoch(4) }, [first, second])).toEqual([]) // that roster may have ended long ago
  })

  it("are stored for the replica's slot after a restart, with no stale shard taking precedence", () => {
    const second: Roster = { epoch: Epoch(2), voters: [r3, r0, r1], standbys: [] }
    const id = "actor\0T\0a"
    const index = bucketOf(id)
    const rowsOf = (text: string) => new Map([[id, Buffer.from(text)]])
    const sent = [r0, r1, r3].map((name) => {
      const disk = new Map<string, Uint8Array>()
      const write = (rows: ReadonlyMap<string, Uint8Array | undefined>): void => {
        for (const [row, bytes] of rows) {
          if (bytes === undefined) disk.delete(row)
          else disk.set(row, bytes)
        }
      }
      // First incarnation: a checkpoint under the first roster.
      write(new CheckpointShards(coding).take(rowsOf("old"), first.voters.indexOf(name)))
      // Second incarnation: a fetched checkpoint that was taken under the second roster.
      const reference = new Checkpointer()
      reference.gather({ actors: [{ type: "T", key: "a", bytes: Buffer.from("new") }] })
      const { header } = reference.take(position(20, second), -1)
      const checkpoint = { header, rows: [...rowsOf("new")] }
      const checkpointer = new Checkpointer(coding)
      checkpointer.restore(checkpoint, () => undefined)
      write(checkpointer.initialShards(checkpoint, second.voters.indexOf(name))?.rows ?? new Map())
      return encodeBucket(disk)
    })
    // All disks are intact, so any two restore the bucket.
    const wanted = bucketDigest(rowsOf("new"))
    for (const lost of [0, 1, 2])
      expect(new CheckpointShards(coding).restoreBucket(index, wanted, sent.toSpliced(lost, 1))).toEqual(
        rowsOf("new"),
      )
    expect(new CheckpointShards(coding).restoreBucket(index, wanted, sent)).toEqual(rowsOf("new"))
  })
})
