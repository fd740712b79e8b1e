import {
  buffer,
  type Codec,
  decode,
  encode,
  float64,
  lenientFlag,
  list,
  optionalVarint,
  struct,
  text,
  union,
  type ValueOf,
  varint,
} from "../../wire/codec.ts"
import { Format } from "../../wire/formats.ts"

// Messages between primary-backup replicas. They travel over core NATS, so any of them may be lost or
// delayed.

/**
 * The positions of the records created in one term: from the end of the previous span up to and including
 * `last`.
 */
export interface TermSpan {
  readonly term: number
  readonly last: number
}

export const termSpans: Codec<ReadonlyArray<TermSpan>> = list(struct({ term: varint, last: varint }))

const PeerMessage = union(Format.PrimaryBackupPeer, {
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
    /** The last acknowledged position. */
    committed: varint,
    /**
     * Whether `committed` covers every write acknowledged so far, which requires that the primary holds a
     * valid lease.
     */
    fresh: lenientFlag,
    /**
     * The backup's clock reading from its latest acknowledgement, or −1 if there was none. This message is at
     * least that recent.
     */
    echo: float64,
    /** The terms of the primary's records, up to its last record. */
    spans: termSpans,
    /**
     * The first position that the primary can still ship. A backup that is missing earlier records must fetch
     * the primary's checkpoint.
     */
    first: varint,
    /** Position of the primary's checkpoint. 0 is valid: such a checkpoint holds only state from the log. */
    checkpoint: optionalVarint,
    /** Position of the first element of `records`. The backup is expected to have all earlier records. */
    from: varint,
    records: list(buffer),
  },
  /**
   * Reports to the primary how much of its history a backup has persisted. A backup also sends it to
   * introduce itself.
   */
  Acknowledgement: {
    incarnation: text,
    /**
     * The term whose history the positions refer to, or 0 if the backup has not yet matched the primary's
     * history.
     */
    term: varint,
    position: varint,
    /** The last position received, persisted or not. */
    received: varint,
    /** The last log entry that the backup's persisted checkpoint covers. */
    log: varint,
    /** The backup's monotonic clock, in milliseconds. */
    clock: float64,
    /** Whether the backup is shutting down, so that the primary should not wait for it. */
    leaving: lenientFlag,
  },
  /**
   * Broadcast by a replica that has fallen behind the truncated log. `firstSeq` is the first entry that the
   * log still holds. Peers with a recent enough checkpoint reply with an `Offer`.
   */
  Plea: { firstSeq: varint },
  /**
   * Reply to `Plea` from a replica that has a persisted checkpoint. `checkpoint` is its record position, and
   * `log` is the last log entry that it covers.
   */
  Offer: { checkpoint: varint, log: varint },
})

export type PeerMessage = ValueOf<typeof PeerMessage>
export type ShipMessage = Extract<PeerMessage, { readonly _tag: "Ship" }>
export type Acknowledgement = Extract<PeerMessage, { readonly _tag: "Acknowledgement" }>
export type CheckpointSearch = Extract<PeerMessage, { readonly _tag: "Plea" }>
export type CheckpointOffer = Extract<PeerMessage, { readonly _tag: "Offer" }>

/**
 * Decodes a peer message. Returns undefined for other traffic on the subject, such as status reports. Throws
 * `Malformed` if the message is empty or invalid.
 */
export function decodeMessage(bytes: Uint8Array): PeerMessage | undefined {
  return bytes.length > 0 && bytes[0] !== Format.PrimaryBackupPeer ? undefined : decode(PeerMessage, bytes)
}

export function encodeShip(ship: Omit<ShipMessage, "_tag">): Buffer {
  return encode(PeerMessage, { _tag: "Ship", ...ship })
}

export function encodeAcknowledgement(acknowledgement: Omit<Acknowledgement, "_tag">): Buffer {
  return encode(PeerMessage, { _tag: "Acknowledgement", ...acknowledgement })
}

export function encodeCheckpointSearch({ firstSeq }: Omit<CheckpointSearch, "_tag">): Buffer {
  return encode(PeerMessage, { _tag: "Plea", firstSeq })
}

export function encodeCheckpointOffer({ checkpoint, log }: Omit<CheckpointOffer, "_tag">): Buffer {
  return encode(PeerMessage, { _tag: "Offer", checkpoint, log })
}
