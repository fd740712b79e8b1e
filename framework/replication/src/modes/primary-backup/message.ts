import { ByteReader, ByteWriter, Malformed } from "@lockstep/core"

// Messages between primary-backup replicas. They travel over core NATS, so any of them may be lost or
// delayed.

/** Carries the next records from the primary to a backup. Without records, it is a heartbeat. */
export interface ShipMessage {
  readonly _tag: "Ship"
  /**
   * The backup's incarnation as known to the primary. Empty if the backup has not yet contacted the primary.
   */
  readonly to: string
  /** The primary's incarnation. */
  readonly incarnation: string
  readonly term: number
  /** The last acknowledged position. */
  readonly committed: number
  /**
   * Whether `committed` covers every write acknowledged so far, which requires that the primary holds a valid
   * lease.
   */
  readonly fresh: boolean
  /**
   * The backup's clock reading from its latest acknowledgement, or −1 if there was none. This message is at
   * least that recent.
   */
  readonly echo: number
  /** The terms of the primary's records, up to its last record. */
  readonly spans: ReadonlyArray<TermSpan>
  /**
   * The first position that the primary can still ship. A backup that is missing earlier records must fetch
   * the primary's checkpoint.
   */
  readonly first: number
  readonly checkpoint: number | undefined
  /** Position of the first element of `records`. The backup is expected to have all earlier records. */
  readonly from: number
  readonly records: ReadonlyArray<Buffer>
}

/**
 * The positions of the records created in one term: from the end of the previous span up to and including
 * `last`.
 */
export interface TermSpan {
  readonly term: number
  readonly last: number
}

/**
 * Reports to the primary how much of its history a backup has persisted. A backup also sends it to introduce
 * itself.
 */
export interface Acknowledgement {
  readonly _tag: "Acknowledgement"
  readonly incarnation: string
  /**
   * The term whose history the positions refer to, or 0 if the backup has not yet matched the primary's
   * history.
   */
  readonly term: number
  readonly position: number
  /** The last position received, persisted or not. */
  readonly received: number
  /** The last log entry that the backup's persisted checkpoint covers. */
  readonly log: number
  /** The backup's monotonic clock, in milliseconds. */
  readonly clock: number
  /** Whether the backup is shutting down, so that the primary should not wait for it. */
  readonly leaving: boolean
}

/**
 * Broadcast by a replica that has fallen behind the truncated log. Peers with a recent enough checkpoint
 * reply with a {@link CheckpointOffer}.
 */
export interface CheckpointSearch {
  readonly _tag: "Plea"
  /** The first entry that the log still holds. */
  readonly firstSeq: number
}

/** Reply to a {@link CheckpointSearch} from a replica that has a persisted checkpoint. */
export interface CheckpointOffer {
  readonly _tag: "Offer"
  /** The checkpoint's record position. `log` is the last log entry that it covers. */
  readonly checkpoint: number
  readonly log: number
}

export type PeerMessage = ShipMessage | Acknowledgement | CheckpointSearch | CheckpointOffer

/**
 * Decodes a peer message. Returns undefined for other traffic on the subject, such as status reports. Throws
 * `Malformed` if the message is invalid.
 */
export function decodeMessage(bytes: Uint8Array): PeerMessage | undefined {
  const reader = new ByteReader(bytes)
  const version = reader.byte()
  if (version !== VERSION) return undefined
  const message = readKind(reader.byte(), reader)
  reader.end()
  return message
}

export function encodeCheckpointSearch({ firstSeq }: Omit<CheckpointSearch, "_tag">): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.byte(2)
  writer.varint(firstSeq)
  return writer.take()
}

export function encodeCheckpointOffer({ checkpoint, log }: Omit<CheckpointOffer, "_tag">): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.byte(3)
  writer.varint(checkpoint)
  writer.varint(log)
  return writer.take()
}

export function encodeShip(ship: Omit<ShipMessage, "_tag">): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.byte(0)
  writer.string(ship.to)
  writer.string(ship.incarnation)
  writer.varint(ship.term)
  writer.varint(ship.committed)
  writer.byte(ship.fresh ? 1 : 0)
  writer.float64(ship.echo)
  writeTermSpans(writer, ship.spans)
  writer.varint(ship.first)
  writer.varint(ship.checkpoint === undefined ? 0 : ship.checkpoint + 1)
  writer.varint(ship.from)
  writer.varint(ship.records.length)
  for (const record of ship.records) writer.bytes(record)
  return writer.take()
}

export function encodeAcknowledgement(acknowledgement: Omit<Acknowledgement, "_tag">): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.byte(1)
  writer.string(acknowledgement.incarnation)
  writer.varint(acknowledgement.term)
  writer.varint(acknowledgement.position)
  writer.varint(acknowledgement.received)
  writer.varint(acknowledgement.log)
  writer.float64(acknowledgement.clock)
  writer.byte(acknowledgement.leaving ? 1 : 0)
  return writer.take()
}

export function writeTermSpans(target: ByteWriter, spans: ReadonlyArray<TermSpan>): void {
  target.varint(spans.length)
  for (const { term, last } of spans) {
    target.varint(term)
    target.varint(last)
  }
}

export function readTermSpans(reader: ByteReader): ReadonlyArray<TermSpan> {
  return Array.from({ length: reader.count() }, () => ({ term: reader.varint(), last: reader.varint() }))
}

function readKind(kind: number, reader: ByteReader): PeerMessage {
  switch (kind) {
    case 0:
      return readShip(reader)
    case 1:
      return readAcknowledgement(reader)
    case 2:
      return { _tag: "Plea", firstSeq: reader.varint() }
    case 3:
      return { _tag: "Offer", checkpoint: reader.varint(), log: reader.varint() }
    default:
      throw new Malformed(`unknown peer message type ${kind}`)
  }
}

function readShip(reader: ByteReader): ShipMessage {
  return {
    _tag: "Ship",
    to: reader.string(),
    incarnation: reader.string(),
    term: reader.varint(),
    committed: reader.varint(),
    fresh: reader.byte() === 1,
    echo: reader.float64(),
    spans: readTermSpans(reader),
    first: reader.varint(),
    checkpoint: readCheckpoint(reader),
    from: reader.varint(),
    records: Array.from({ length: reader.count() }, () => reader.bytes()),
  }
}

/**
 * Reads an optional checkpoint position, stored as position + 1. Position 0 is valid: such a checkpoint holds
 * only state from the log.
 */
function readCheckpoint(reader: ByteReader): number | undefined {
  const next = reader.varint()
  return next === 0 ? undefined : next - 1
}

function readAcknowledgement(reader: ByteReader): Acknowledgement {
  return {
    _tag: "Acknowledgement",
    incarnation: reader.string(),
    term: reader.varint(),
    position: reader.varint(),
    received: reader.varint(),
    log: reader.varint(),
    clock: reader.float64(),
    leaving: reader.byte() === 1,
  }
}

const VERSION = 0x4d
const writer = new ByteWriter(64 * 1024)
