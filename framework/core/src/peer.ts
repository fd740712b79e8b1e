import { ByteReader, ByteWriter, Malformed } from "./bytes.ts"
import { type Digest, Epoch, GroupName, Partition, ReplicaId } from "./ids.ts"
import { readSchema, type Schema, writeSchema } from "./schema.ts"
import { readDigest } from "./vote.ts"

/**
 * A replica's periodic report to the other replicas, used to detect a forked log. `chain` is a running hash
 * of all log entries up to position `seq`, so replicas that read the same entries report the same hash.
 *
 * Let f be the number of faulty replicas that the group tolerates. If more than f peers report a hash that
 * differs from a replica's own, that replica knows that its view of the log has forked.
 */
export interface PeerReport {
  readonly group: GroupName
  readonly epoch: Epoch
  readonly partition: Partition
  readonly replica: ReplicaId
  readonly seq: number
  /**
   * The actor class versions that the replica uses. Other replicas ignore this field. Administration tools
   * read it to learn the current versions when the log does not record any yet.
   */
  readonly schema: Schema
  /**
   * True if the replica computed a wrong result and rebuilt its state. Its votes do not count until other
   * replicas confirm the rebuilt state. This field is for administration tools; other replicas ignore it.
   */
  readonly onProbation: boolean
  /**
   * A text that describes the replica's replication mode settings. All replicas of a group must report the
   * same text.
   */
  readonly setting: string
  /**
   * The minimum number of voting replicas that the reporting replica requires. The replica ignores a
   * membership change that would leave fewer voters. Only administration tools read this field.
   */
  readonly votersMin: number
  readonly chain: Digest
}

export function encodePeerReport(report: PeerReport): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.string(report.group)
  writer.varint(report.epoch)
  writer.varint(report.partition)
  writer.string(report.replica)
  writer.varint(report.seq)
  writeSchema(writer, report.schema)
  writer.byte(report.onProbation ? 1 : 0)
  writer.string(report.setting)
  writer.varint(report.votersMin)
  writer.ascii(report.chain)
  return writer.take()
}

/** Decodes a report encoded by `encodePeerReport`. Throws {@link Malformed} if the bytes are invalid. */
export function decodePeerReport(bytes: Uint8Array): PeerReport {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("unsupported peer report version")
  const report = {
    group: reader.name(GroupName),
    epoch: Epoch(reader.varint()),
    partition: Partition(reader.varint()),
    replica: reader.name(ReplicaId),
    seq: reader.varint(),
    schema: readSchema(reader),
    onProbation: reader.flag(),
    setting: reader.string(),
    votersMin: reader.varint(),
    chain: readDigest(reader),
  }
  reader.end()
  return report
}

const VERSION = 0x52
const writer = new ByteWriter(256)
