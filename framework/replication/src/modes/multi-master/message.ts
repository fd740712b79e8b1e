import type { ReplicaId } from "@lockstep/core"
import {
  bytes,
  type Codec,
  mapCodec,
  decode,
  encode,
  flag,
  list,
  pair,
  replica,
  text,
  union,
  type CodecValue,
  varint,
} from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"
import { versionVector } from "../../crdt/version.ts"

// Messages between multi-master replicas. They travel over core NATS, so any of them may be lost or delayed.

/**
 * Identifies one incarnation of a replica, from process start to exit. Fields named `run` hold this id. Once
 * a peer knows a later incarnation, it ignores messages from earlier ones.
 */
export type IncarnationId = string

const incarnations: Codec<ReadonlyMap<ReplicaId, IncarnationId>> = mapCodec(list(pair(replica, text)), {
  toWire: (map) => [...map],
  fromWire: (entries) => new Map(entries),
})

const PeerMessage = union(WireFormatByte.MultiMasterPeer, {
  /** Carries records in causal order. */
  Records: {
    run: text,
    /**
     * True if this message is a partial reply to a `Missing` request. The recipient must then request the
     * remaining records.
     */
    isMore: flag,
    records: list(bytes),
  },
  /**
   * A replica's periodic progress report to its peers. `seen` is the version vector of the records on the
   * sender's disk. `heard` maps each other member of the group to the latest incarnation of that member that
   * the sender knows. The sender's own entry holds `HEARTBEAT_MARK` and a constant instead.
   */
  Seen: {
    run: text,
    seen: versionVector,
    /**
     * A version vector of records that every future record from the sender will causally depend on. It may be
     * smaller than `seen`, because a command that is still running may have started before some records in
     * `seen` arrived.
     */
    since: versionVector,
    /**
     * For each writer, the sequence number of the last record that the sender has received. A writer is
     * listed only if that record is not yet on the sender's disk.
     */
    pending: versionVector,
    /**
     * The sender's progress that is not yet on its disk. For each writer, gives the sequence number of the
     * last record that the sender has applied, or has buffered with all dependencies present. A writer is
     * omitted if that record is already on the sender's disk.
     */
    due: versionVector,
    heard: incarnations,
  },
  /**
   * Asks a peer for the records that the sender is missing. `seen` is the version vector of the records that
   * the sender has already applied.
   */
  Missing: { seen: versionVector },
  /**
   * Reply to a `Missing` request when the sender has already discarded the requested records. Offers the
   * sender's checkpoint instead, which includes their effects. `checkpoint` is the journal position of that
   * checkpoint.
   */
  Offer: { checkpoint: varint },
  /** Requests an `Echo` that names the recipient's current incarnation. */
  Probe: { nonce: text },
  Echo: { nonce: text, run: text },
})

export type PeerMessage = CodecValue<typeof PeerMessage>

export function encodeMessage(message: PeerMessage): Buffer {
  return encode(PeerMessage, message)
}

/**
 * Decodes a peer message. Returns undefined for other traffic on the subject, such as status reports. Throws
 * `Malformed` if the message is invalid.
 */
export function decodeMessage(encoded: Uint8Array): PeerMessage | undefined {
  return encoded[0] === WireFormatByte.MultiMasterPeer ? decode(PeerMessage, encoded) : undefined
}
