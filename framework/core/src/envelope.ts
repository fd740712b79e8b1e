import { BATCH_ENTRY } from "./batch.ts"
import { readBuild, writeBuild } from "./build.ts"
import type { ByteReader } from "./bytes.ts"
import {
  client,
  type Codec,
  flag,
  hexDigest,
  replica,
  rosterWithoutPreviousCodec,
  struct,
  varint,
} from "./codec.ts"
import {
  clientSource,
  defineEntries,
  entryKind,
  type EnvelopeOf,
  operatorSource,
  replicaSource,
} from "./entry-table.ts"
import { Epoch } from "./ids.ts"
import { type GroupRateLimits, rateLimitsInSchema } from "./rate-limit.ts"
import { readSchema, type Schema, writeSchema } from "./schema.ts"

const epoch: Codec<Epoch> = { ...varint, read: (from) => Epoch(from.varint()) }

/** The entries that clients and operators know. A mode that has more extends this table in its `entries.ts`. */
export const CORE_ENTRIES = defineEntries({
  /** A client's request to open a session. The session's id is the position of this entry. */
  Opening: entryKind({
    kind: 0,
    writer: clientSource,
    body: struct({
      client,
      /** Distinguishes this request from the same client's other requests to open a session. */
      number: varint,
    }),
  }),

  Batch: BATCH_ENTRY,

  /**
   * A replica's digest of its state after entry `seq`. Because attestations go through the log, all replicas learn
   * at the same position that f+1 of them have the same state.
   */
  Attestation: entryKind({
    kind: 2,
    writer: replicaSource,
    body: struct({
      replica,
      epoch,
      seq: varint,
      chain: hexDigest,
      /** A digest of the whole state: actors, sessions, and everything else that the next entry can observe. */
      state: hexDigest,
      /** Whether the replica has persisted this state on its own disk. */
      durable: flag,
    }),
  }),

  /** An operator proposes the next roster. `rosterRejectionReason` decides, and checks the writer. */
  Reconfiguration: entryKind({
    kind: 3,
    writer: undefined,
    body: struct({ roster: rosterWithoutPreviousCodec }),
  }),

  /** An operator proposes class versions or rate limits. `schemaRejectionReason` decides, and checks the writer. */
  Upgrade: entryKind({ kind: 4, writer: undefined, body: { read: readSchemaEntry, write: writeSchema } }),

  /** A replica announces which build it runs. Its newer announcement replaces its older ones. */
  BuildAnnouncement: entryKind({
    kind: 7,
    writer: replicaSource,
    body: struct({
      replica,
      /** True if the replica is shutting down. It then sends a result only if other replicas can confirm it. */
      isLeaving: flag,
      /**
       * Whether the announcement counts towards the first build. In a log of execution rules 3 or earlier, a replica
       * confirms once it has read an announcement from every voter.
       */
      isConfirmed: flag,
      /** The last position that the replica had read. Lets readers ignore an announcement that was delayed. */
      seen: varint,
      build: { read: readBuild, write: writeBuild },
    }),
  }),

  /**
   * An operator abandons the active build. Clients may have received results up to position `answered`, which
   * replicas on that build must normally confirm before the group switches. This entry waives the confirmation,
   * and the next build executes the unconfirmed entries again.
   */
  AbandonBuild: entryKind({ kind: 8, writer: operatorSource, body: struct({ answered: varint }) }),
})

/** The decoded payload of one log entry. An entry's NATS message headers carry no information. */
export type Envelope = EnvelopeOf<typeof CORE_ENTRIES.kinds>

export type OpenSessionEntry = Extract<Envelope, { _tag: "Opening" }>
export type Attestation = Extract<Envelope, { _tag: "Attestation" }>
export type BuildAnnouncementEntry = Extract<Envelope, { _tag: "BuildAnnouncement" }>

/** New class versions, which apply from this entry's position on. */
export interface SchemaUpgradeEntry {
  readonly _tag: "Upgrade"
  readonly schema: Schema
}

/**
 * New rate limits for a state machine, encoded as a schema: see `schemaWithRateLimits`. They take effect only if
 * `schema` would, and leave the group's schema as it is.
 */
export interface RateLimitsEntry {
  readonly _tag: "RateLimits"
  readonly schema: Schema
  readonly rateLimits: GroupRateLimits
}

/** Decodes a payload of any mode. Throws Malformed. Command arguments are validated later, when they are used. */
export function decodeEnvelope(payload: Uint8Array): Envelope {
  return CORE_ENTRIES.decode(payload)
}

function readSchemaEntry(reader: ByteReader): SchemaUpgradeEntry | RateLimitsEntry {
  const schema = readSchema(reader)
  const rateLimits = rateLimitsInSchema(schema)
  return rateLimits === undefined ? { _tag: "Upgrade", schema } : { _tag: "RateLimits", schema, rateLimits }
}
