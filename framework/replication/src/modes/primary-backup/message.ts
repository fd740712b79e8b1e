import {
  buffer,
  type Codec,
  decode,
  encode,
  float64,
  lenientBooleanCodec,
  list,
  optionalVarint,
  struct,
  text,
  union,
  type CodecValue,
  varint,
} from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"

// Messages between primary-backup replicas. They travel over core NATS, so any of them may be lost or
// delayed.

/**
 * The range of record positions that were created in one term. The range starts after the end of the previous
 * range in the list, and ends at `last`, inclusive.
 */
export interface TermPositionRange {
  readonly term: number
  readonly last: number
}

export const termPositionRangesCodec: Codec<ReadonlyArray<TermPositionRange>> = list(
  struct({ term: varint, last: varint }),
)

const PeerMessage = union(WireFormatByte.PrimaryBackupPeer, {
  /** Carries the next records from the primary to a backup. Without records, it is a heartbeat. */
  Ship: {
    /**
     * The backup's incarnation as known to the primary. Empty if the backup has not yet contacted the
     * primary.
     */
    to: text,
    /** The primary's incarnation. */
    incarnation: text,
    term: varint,
    /** The commit position: the position of the last record that the primary has acknowledged to clients. */
    committed: varint,
    /**
     * Whether `committed` covers every write acknowledged so far, which requires that the primary holds a
     * valid lease.
     */
    fresh: lenientBooleanCodec,
    /**
     * Echoes the clock reading from the backup's latest acknowledgement, or is −1 if the backup has sent
     * none. The primary sent this message after that reading was taken. The backup can therefore compute the
     * maximum age of the message on its own clock.
     */
    echo: float64,
    /**
     * For each recent term, the range of positions of the primary's records that were created in that term.
     * The backup compares these ranges with its own to find the first record that differs.
     */
    spans: termPositionRangesCodec,
    /**
     * The first position that the primary can still ship. A backup that is missing earlier records must fetch
     * the primary's checkpoint.
     */
    first: varint,
    /**
     * The record position of the primary's latest checkpoint, or undefined if the primary has none. Position
     * 0 is valid, and means that the checkpoint covers log entries but no records.
     */
    checkpoint: optionalVarint,
    /** Position of the first element of `records`. The backup is expected to have all earlier records. */
    from: varint,
    records: list(buffer),
  },
  /**
   * A backup's report to the primary of how many of the primary's records it has received and persisted. A
   * backup also sends this message to make itself known to a new primary.
   */
  Acknowledgement: {
    incarnation: text,
    /**
     * The current term, if the backup has compared its records with the current primary's records and
     * discarded those that differ. Otherwise 0, in which case the primary ignores the record positions in
     * this message.
     */
    term: varint,
    position: varint,
    /**
     * The position of the last record that the backup has received, whether or not the record is on disk yet.
     */
    received: varint,
    /** The last log entry that the backup's persisted checkpoint covers. */
    log: varint,
    /** The backup's monotonic clock, in milliseconds. */
    clock: float64,
    /** Whether the backup is shutting down, so that the primary should not wait for it. */
    leaving: lenientBooleanCodec,
  },
  /**
   * Asks all peers for a checkpoint. A replica sends this message if log entries were deleted before the
   * replica read them. `firstSeq` is the first entry that the log still holds. A peer whose checkpoint covers
   * the deleted entries replies with an `Offer`.
   */
  Plea: { firstSeq: varint },
  /**
   * Offers a checkpoint to a replica that asked for one with a `Plea` message. `checkpoint` is the position
   * of the last record in the checkpoint. `log` is the sequence number of the last log entry that the
   * checkpoint covers.
   */
  Offer: { checkpoint: varint, log: varint },
  /**
   * Asks a backup not to stand for election for `leaseMs`. `number` is that of the primary's last renewal, and
   * `clock` is its monotonic clock.
   */
  LeaseRequest: { term: varint, number: varint, leaseMs: varint, clock: float64 },
  /** The backup's promise. `echo` is the `clock` of the request. */
  LeaseGrant: { incarnation: text, term: varint, echo: float64 },
})

export type PeerMessage = CodecValue<typeof PeerMessage>
export type ReplicateRecordsMessage = Extract<PeerMessage, { readonly _tag: "Ship" }>
export type Acknowledgement = Extract<PeerMessage, { readonly _tag: "Acknowledgement" }>
type CheckpointSearchRequest = Extract<PeerMessage, { readonly _tag: "Plea" }>
export type CheckpointOffer = Extract<PeerMessage, { readonly _tag: "Offer" }>
export type LeaseRequest = Extract<PeerMessage, { readonly _tag: "LeaseRequest" }>
export type LeaseGrant = Extract<PeerMessage, { readonly _tag: "LeaseGrant" }>

/**
 * Decodes a peer message. Returns undefined for other traffic on the subject, such as status reports. Throws
 * `Malformed` if the message is empty or invalid.
 */
export function decodeMessage(bytes: Uint8Array): PeerMessage | undefined {
  return bytes.length > 0 && bytes[0] !== WireFormatByte.PrimaryBackupPeer
    ? undefined
    : decode(PeerMessage, bytes)
}

export function encodeReplicateRecordsMessage(ship: Omit<ReplicateRecordsMessage, "_tag">): Buffer {
  return encode(PeerMessage, { _tag: "Ship", ...ship })
}

export function encodeAcknowledgement(acknowledgement: Omit<Acknowledgement, "_tag">): Buffer {
  return encode(PeerMessage, { _tag: "Acknowledgement", ...acknowledgement })
}

export function encodeCheckpointSearchRequest({ firstSeq }: Omit<CheckpointSearchRequest, "_tag">): Buffer {
  return encode(PeerMessage, { _tag: "Plea", firstSeq })
}

export function encodeCheckpointOffer({ checkpoint, log }: Omit<CheckpointOffer, "_tag">): Buffer {
  return encode(PeerMessage, { _tag: "Offer", checkpoint, log })
}

export function encodeLeaseMessage(message: LeaseRequest | LeaseGrant): Buffer {
  return encode(PeerMessage, message)
}
