import { ByteReader, ByteWriter, Malformed } from "./bytes.ts"
import { type Digest, Epoch, GroupName, Partition, ReplicaId } from "./ids.ts"
import { readSchema, type Schema, writeSchema } from "./schema.ts"
import { readDigest } from "./vote.ts"

/**
 * A replica's periodic report to its peers, with its hash chain at a position that it has executed. Equal
 * logs have equal chains, so a replica knows that its log has forked if more than f peers report a different
 * chain.
 */
export interface PeerReport {
  readonly group: GroupName
  readonly epoch: Epoch
  readonly partition: Partition
  readonly replica: ReplicaId
  readonly seq: number
  /**
   * The class versions that the replica executes with. Only for operators, who need them before the log
   * records any schema.
   */
  readonly schema: Schema
  /**
   * The replica computed a wrong result and reset its state. Its votes do not count until other replicas
   * attest that state. Only for operators.
   */
  readonly onProbation: boolean
  /** A description of the replica's mode settings that must be equal on all replicas. */
  readonly setting: string
  /** The replica ignores rosters with fewer voters than this. Only for operators. */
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

/** Throws {@link Malformed}. */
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
