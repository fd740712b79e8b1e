import { type ActorRow, type ActorRowSource, OUTBOX_CLASS, type StoredRowIds } from "@lockstep/actor"
import {
  type Digest,
  digest,
  Malformed,
  rateLimitsInSchema,
  readSchema,
  type Roster,
  type Schema,
  SessionId,
  StateTree,
  writeSchema,
  type ByteReader,
  SCHEMA_ACTOR_TYPES_MAX,
  SEMANTICS_VERSION,
} from "@lockstep/core"
import {
  copiedBytes,
  rosterWithoutPreviousCodec,
  decode,
  encode,
  hexDigest,
  list,
  optional,
  struct,
  text,
  uint64,
  varint,
  versionedStruct,
} from "@lockstep/core/codec"
import type { OutboxRowChange } from "../../outbox/row-store.ts"
import type {
  Checkpoint,
  CheckpointChanges,
  CheckpointReader,
  StagedBucket,
} from "../../protocol/checkpoint.ts"
import type { RateLimiterSnapshot } from "../../replica/caller-rate-limiter.ts"
import { unlessDeleted } from "../../storage/dirty-rows.ts"
import type { Coding } from "../../storage/erasure-coded.ts"
import {
  actorRowId,
  actorRowIdPrefix,
  parseActorRow,
  damagedRowError,
  SECRET_ROW_ID,
  sessionRowId,
  parseSessionRowId,
} from "../../storage/row.ts"
import { WireFormatByte } from "../../wire/formats.ts"
import { CheckpointShards } from "./shards.ts"
import { type GateState, gateStateCodec } from "./execution-gate.ts"
import { type Verdicts, verdictsCodec } from "./verdict-tally.ts"
import { SPLIT_ROW_ID } from "../../split/state.ts"

/**
 * A checkpoint's metadata: the log position, the group's membership and class versions at that position, and
 * the digest of the checkpoint's rows.
 */
export interface CheckpointHeader {
  readonly seq: number
  readonly chain: Digest
  readonly chainBefore: Digest
  /**
   * The deterministic clock that all replicas share, in nanoseconds, at the checkpoint's position. Derived
   * from the log's timestamps.
   */
  readonly timeNs: bigint
  /** The roster in effect at this position. */
  readonly roster: Roster
  /**
   * The class versions in effect at this position. `since` is the position of the entry that declared them,
   * or 0 if none did.
   */
  readonly schema: Schema
  readonly since: number
  /**
   * The encoded `ActiveBuildTracker`. It records which build executes the log, and which build each replica
   * runs. Undefined until the log has named an active build.
   */
  readonly builds?: Uint8Array | undefined
  /** The execution rules that a log without builds has adopted. */
  readonly semantics?: number | undefined
  /** The code on which the voters of an erasure-coded group have agreed, under this schema. */
  readonly code?: Digest | undefined
  /** The callers' rate limits and what remains of them. Undefined if no caller is limited. */
  readonly rateLimits?: RateLimiterSnapshot | undefined
  /** The verdicts on stuck calls, and their consequences. Undefined until the log has an entry about one. */
  readonly stuck?: { readonly verdicts: Verdicts; readonly gate: GateState } | undefined
  /** Root digest of all rows. */
  readonly root: Digest
}

/** Collects the rows changed since the last checkpoint, and maintains the digest of the whole state. */
export class Checkpointer {
  #tree = new StateTree()
  readonly #shards: CheckpointShards | undefined
  /** Changed rows of the checkpoint in progress; undefined for a deleted row. */
  #rows = new Map<string, Uint8Array | undefined>()
  /** The position of the last checkpoint that has been handed to the disk. */
  #takenSeq: number | undefined

  /**
   * If an erasure code is given as `coding`, each checkpoint stores only this replica's shards instead of the
   * full rows.
   */
  constructor(coding?: Coding) {
    this.#shards = coding && new CheckpointShards(coding)
  }

  /** Finds the rows of the last checkpoint, if they are kept in memory for erasure coding. */
  get shardedRows(): StoredRowIds | undefined {
    return this.#shards
  }

  /** See `ReplicaStatus.storedShard`. */
  readonly storedShard = (seq: number, index: number): StagedBucket | undefined =>
    seq === this.#takenSeq ? this.#shards?.stored(index) : undefined

  /**
   * Adds changed rows to the checkpoint in progress. Each row must hold the value that it had at the
   * checkpoint's log position.
   */
  gather(changes: {
    readonly actors?: ReadonlyArray<ActorRow>
    readonly sessions?: ReadonlyMap<SessionId, Buffer | undefined>
    readonly outbox?: ReadonlyArray<OutboxRowChange>
    readonly split?: Uint8Array | undefined
    readonly secret?: Uint8Array | undefined
  }): void {
    if (changes.secret !== undefined) this.#change(SECRET_ROW_ID, changes.secret)
    if (changes.split !== undefined) this.#change(SPLIT_ROW_ID, changes.split)
    for (const row of changes.outbox ?? []) this.#change(actorRowId(OUTBOX_CLASS.type, row.key), row.encode())
    for (const { type, key, bytes } of changes.actors ?? [])
      this.#change(actorRowId(type, key), unlessDeleted(bytes))
    for (const [session, bytes] of changes.sessions ?? []) this.#change(sessionRowId(session), bytes)
  }

  #change(id: string, bytes: Uint8Array | undefined): void {
    if (bytes === undefined ? this.#tree.delete(id) : this.#tree.set(id, bytes)) this.#rows.set(id, bytes)
  }

  /**
   * Recomputes the digests of up to `bucketsMax` changed buckets. Returns true once all digests are up to
   * date.
   */
  digestSome(bucketsMax: number): boolean {
    return this.#tree.refresh(bucketsMax)
  }

  /**
   * Completes the checkpoint in progress. Returns the rows that have changed since the previous checkpoint,
   * and the digest of the whole state. With erasure coding, `slot` is the index of the shard that this
   * replica stores.
   */
  take(position: Omit<CheckpointHeader, "root">, slot: number): CheckpointChanges {
    const rows = this.#rows
    this.#rows = new Map()
    const buckets = this.#tree.takeChanges()
    const header = encodeCheckpointHeader({ ...position, root: this.#tree.root() })
    const kept = this.#shards?.take(rows, slot) ?? rows
    this.#takenSeq = position.seq
    return { seq: position.seq, header, state: digest(header), rows: kept, buckets }
  }

  /**
   * Loads a stored checkpoint: returns its sessions, and passes each actor to `onActor`. Throws Malformed if
   * the rows do not match the digest in the header. That error takes precedence over any error thrown by
   * `onActor`.
   */
  restore(
    checkpoint: Checkpoint,
    onActor: (row: ActorRow) => void,
  ): {
    readonly header: CheckpointHeader
    readonly state: Digest
    readonly sessions: ReadonlyMap<SessionId, Uint8Array>
    readonly split: Uint8Array | undefined
    readonly secret: Uint8Array | undefined
  } {
    const header = decodeCheckpointHeader(checkpoint.header)
    // Such a checkpoint lacks the limits, and a schema with pseudo-classes fits no build.
    if (rateLimitsInSchema(header.schema) !== undefined)
      throw new Malformed(
        "the checkpoint is from an earlier version of Lockstep, which stopped at a change of rate limits",
      )
    const sessions = new Map<SessionId, Uint8Array>()
    let refusal: unknown
    let split: Uint8Array | undefined
    let secret: Uint8Array | undefined
    this.#tree = checkpoint.index?.tree ?? this.#tree
    for (const [id, bytes] of checkpoint.rows) {
      if (checkpoint.index === undefined) this.#tree.set(id, bytes)
      this.#shards?.restore(id, bytes)
      const actor = parseActorRow(id, bytes)
      if (id === SPLIT_ROW_ID) split = bytes
      else if (id === SECRET_ROW_ID) secret = bytes
      else if (actor === undefined) sessions.set(parseSessionRowId(id), bytes)
      else
        try {
          onActor(actor)
        } catch (cause) {
          refusal ??= cause // a damaged row may look like another build's
        }
    }
    if (this.#tree.root() !== header.root)
      throw new Malformed("the checkpoint's rows do not match the digest in its header")
    if (refusal !== undefined) throw refusal
    this.#tree.takeChanges()
    return { header, state: digest(checkpoint.header), sessions, split, secret }
  }

  /**
   * Returns this replica's shards of a restored checkpoint, to be persisted. Undefined if replicas store
   * whole copies.
   */
  initialShards(checkpoint: Checkpoint, slot: number): CheckpointChanges | undefined {
    if (this.#shards === undefined) return undefined
    const { header } = checkpoint
    const buckets = new Map(this.#tree.bucketDigests().entries())
    const rows = this.#shards.takeAll(slot)
    const seq = (this.#takenSeq = decodeCheckpointHeader(header).seq)
    return { seq, header, state: digest(header), rows, buckets }
  }

  /**
   * Returns a reader that loads evicted actors from the last checkpoint on disk. The reader's `read()` throws
   * Malformed if a row is damaged.
   */
  actorsOn(shelf: CheckpointReader): ActorRowSource {
    const read = (type: string, key: string): Uint8Array | undefined => {
      const id = actorRowId(type, key)
      if (!this.#tree.has(id)) return undefined
      const bytes = shelf.read(id)
      if (bytes === undefined || !this.#tree.holds(id, bytes)) throw damagedRowError(id)
      return bytes
    }
    const has = (type: string, key: string): boolean => this.#tree.has(actorRowId(type, key))
    const rows = function* (): Generator<ActorRow> {
      for (const [id, bytes] of shelf.rows()) {
        const actor = parseActorRow(id, bytes)
        if (actor !== undefined && has(actor.type, actor.key)) yield actor
      }
    }
    // The outbox keeps its unwritten rows itself, where a listing does not look.
    const isCoveredBy: StateTree["isCoveredBy"] = (bucket, prefix, ids) =>
      prefix === actorRowIdPrefix(OUTBOX_CLASS.type) || this.#tree.isCoveredBy(bucket, prefix, ids)
    return { read, has, isCoveredBy, rows }
  }
}

const commonFields = {
  seq: varint,
  chain: hexDigest,
  chainBefore: hexDigest,
  timeNs: uint64,
  roster: rosterWithoutPreviousCodec,
  schema: {
    write: writeSchema,
    read: (reader: ByteReader) => readSchema(reader, SCHEMA_ACTOR_TYPES_MAX + 2),
  },
  since: varint,
}
const withoutBuilds = versionedStruct(WireFormatByte.StateMachineCheckpoint, "checkpoint", {
  ...commonFields,
  root: hexDigest,
})
const withBuilds = versionedStruct(WireFormatByte.StateMachineCheckpointWithBuilds, "checkpoint", {
  ...commonFields,
  builds: copiedBytes,
  root: hexDigest,
})
export const rateLimitsCodec = struct({
  partitions: varint,
  limits: list(struct({ caller: text, perSecond: varint, burst: varint, credits: varint, atMs: varint })),
})
const withRateLimits = versionedStruct(WireFormatByte.StateMachineCheckpointWithRateLimits, "checkpoint", {
  ...commonFields,
  builds: optional(copiedBytes),
  rateLimits: rateLimitsCodec,
  root: hexDigest,
})
const withVerdicts = versionedStruct(WireFormatByte.StateMachineCheckpointWithVerdicts, "checkpoint", {
  ...commonFields,
  builds: optional(copiedBytes),
  rateLimits: optional(rateLimitsCodec),
  stuck: struct({ verdicts: verdictsCodec, gate: gateStateCodec }),
  root: hexDigest,
})

/**
 * The pseudo-class whose version is a header's `semantics`. A replica without those rules then waits for other code. It
 * would take a new format for damage, and discard its shards.
 */
const RULES_CLASS = "(execution rules)"
/** Followed by a header's `code`, the name of a pseudo-class that exists for the same reason. */
const CODE_CLASS_PREFIX = "(code) "

/** Decodes a checkpoint header. Throws Malformed. */
export function decodeCheckpointHeader(bytes: Uint8Array): CheckpointHeader {
  const header = decodeFields(bytes)
  const versions = new Map(header.schema.versions)
  const named = versions.get(RULES_CLASS)
  const semantics = named !== undefined && named <= SEMANTICS_VERSION ? named : undefined
  if (semantics !== undefined) versions.delete(RULES_CLASS)
  const codeClass = versions.keys().find((type) => type.startsWith(CODE_CLASS_PREFIX))
  if (codeClass !== undefined) versions.delete(codeClass)
  const code = codeClass?.slice(CODE_CLASS_PREFIX.length) as Digest | undefined // a wrong value differs from every build
  return {
    ...header,
    schema: { ...header.schema, versions },
    ...(semantics && { semantics }),
    ...(code && { code }),
  }
}

function decodeFields(bytes: Uint8Array): CheckpointHeader {
  if (bytes[0] === WireFormatByte.StateMachineCheckpointWithVerdicts) return decode(withVerdicts, bytes)
  if (bytes[0] === WireFormatByte.StateMachineCheckpointWithRateLimits) return decode(withRateLimits, bytes)
  if (bytes[0] === WireFormatByte.StateMachineCheckpointWithBuilds) return decode(withBuilds, bytes)
  return { ...decode(withoutBuilds, bytes), builds: undefined }
}

/** Encodes a checkpoint header. Replicas attest the digest of these bytes. */
export function encodeCheckpointHeader({
  builds,
  rateLimits,
  stuck,
  semantics,
  code,
  ...header
}: CheckpointHeader): Buffer {
  const versions = new Map(header.schema.versions)
  if (semantics !== undefined) versions.set(RULES_CLASS, semantics)
  if (code !== undefined) versions.set(`${CODE_CLASS_PREFIX}${code}`, 1)
  header.schema = { ...header.schema, versions }
  if (stuck !== undefined) return encode(withVerdicts, { ...header, builds, rateLimits, stuck })
  if (rateLimits !== undefined) return encode(withRateLimits, { ...header, builds, rateLimits })
  // Lockstep 0.0.1 reads only `withoutBuilds`, and its replicas may be present until a build is active.
  return builds === undefined ? encode(withoutBuilds, header) : encode(withBuilds, { ...header, builds })
}
