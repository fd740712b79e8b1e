import { type Build, readBuild, writeBuild } from "./build.ts"
import { asBuffer, ByteReader, ByteWriter, Malformed, type ByteSlice } from "./bytes.ts"
import { ClientId, type Digest, Epoch, ReplicaId, SessionId } from "./ids.ts"
import { type GroupRateLimits, rateLimitsInSchema } from "./rate-limit.ts"
import { readRoster, type Roster, writeRoster } from "./roster.ts"
import { readSchema, type Schema, writeSchema } from "./schema.ts"
import { readDigest } from "./vote.ts"

/**
 * The decoded payload of one log entry. Most entries are batches. A batch groups the commands that one client
 * issued in one event loop turn, to raise throughput. An entry's NATS message headers carry no information.
 */
export type Envelope =
  | OpenSessionEntry
  | Batch
  | Attestation
  | Reconfiguration
  | SchemaUpgradeEntry
  | RateLimitsEntry
  | BuildAnnouncementEntry
  | AbandonBuildEntry
  | ModeSpecificEntry

/** A client's request to open a session. The session's id is the seq of this entry. */
export interface OpenSessionEntry {
  readonly _tag: "Opening"
  readonly client: ClientId
  /** A number that distinguishes this request from the same client's other requests to open a session. */
  readonly number: number
}

/**
 * A log entry in which a replica reports the digest of its state after executing entry `seq`. Because
 * attestations go through the log, all replicas learn at the same log position that f+1 replicas have the
 * same state (f is the number of faults tolerated).
 */
export interface Attestation {
  readonly _tag: "Attestation"
  readonly replica: ReplicaId
  readonly epoch: Epoch
  readonly seq: number
  readonly chain: Digest
  /** A digest of the whole state: actors, sessions, and everything else that the next entry can observe. */
  readonly state: Digest
  /** Whether the replica has persisted this state on its own disk. */
  readonly durable: boolean
}

/**
 * A log entry in which an operator proposes the group's next membership (roster). Replicas either apply it at
 * this entry's log position or reject it.
 */
export interface Reconfiguration {
  readonly _tag: "Reconfiguration"
  readonly roster: Roster
}

/**
 * A log entry in which an operator proposes new versions of the actor classes. Replicas either reject it, or
 * use those versions from this entry's log position on.
 */
export interface SchemaUpgradeEntry {
  readonly _tag: "Upgrade"
  readonly schema: Schema
}

/**
 * A log entry in which an operator replaces a state machine's rate limits. It is encoded as a schema entry:
 * see `schemaWithRateLimits`. It takes effect only if `schema` would, and leaves the group's schema as it is.
 */
export interface RateLimitsEntry {
  readonly _tag: "RateLimits"
  readonly schema: Schema
  readonly rateLimits: GroupRateLimits
}

/**
 * A log entry in which a replica announces which build (version of the application code) it runs, and whether
 * it is shutting down. A replica's newer announcement replaces its older ones.
 */
export interface BuildAnnouncementEntry {
  readonly _tag: "BuildAnnouncement"
  readonly replica: ReplicaId
  readonly build: Build
  /**
   * True if the announcing replica is shutting down. From then on, it sends a client the result of a log
   * entry only if other replicas can also confirm that result.
   */
  readonly isLeaving: boolean
  /**
   * True if the announcing replica has read a build announcement from every voting replica since it started
   * reading the log. A build announcement states which version of the application code a replica runs.
   */
  readonly knowsAll: boolean
  /**
   * The position of the last log entry that the replica had read when it made this announcement. Lets readers
   * ignore a delayed announcement that reaches the log after a newer one from the same replica.
   */
  readonly seen: number
}

/**
 * A log entry in which an operator abandons the group's active build (version of the application code).
 *
 * Clients may already have received results for the entries up to position `answered`. Normally, replicas on
 * the active build must confirm those results before the group switches builds. If too few replicas still run
 * the active build, this entry waives the confirmation. The next build then executes the unconfirmed entries
 * again.
 */
export interface AbandonBuildEntry {
  readonly _tag: "AbandonBuild"
  readonly answered: number
}

/** An entry that only the replicas of one replication mode write and decode. */
export interface ModeSpecificEntry {
  readonly _tag: "ModeSpecificEntry"
  /**
   * The number that identifies the entry's type. It must be unique across all replication modes. The numbers
   * 0 to 11 are in use: 5 and 6 belong to primary-backup, 9 and 11 to the state machine, and 10 to messaging.
   */
  readonly kind: number
  /** The undecoded body. May be malformed. */
  readonly body: Buffer
}

export interface Batch {
  readonly _tag: "Batch"
  readonly client: ClientId
  readonly session: SessionId
  /**
   * The sequence number of the batch's first command within its session. The other commands are numbered
   * consecutively. Replicas execute each number at most once.
   */
  readonly number: number
  /**
   * The client has received the outcomes of all commands in this session that are numbered below this value.
   * Replicas may discard those outcomes.
   */
  readonly settledBelow: number
  /**
   * The distributed tracing contexts of the batch's traced commands. The replication protocols never read
   * these contexts, and replicas do not vote on them.
   */
  readonly traces: ReadonlyArray<string>
  /** The distinct methods that the batch's commands call. */
  readonly methods: ReadonlyArray<MethodName>
  readonly commands: ReadonlyArray<BatchCommand>
}

export interface MethodName {
  readonly type: string
  readonly member: string
}

/**
 * One command of a batch. The command stores the offsets of its arguments within the batch's bytes. Creating
 * a Buffer view for each command would cost more than decoding the command.
 */
export class BatchCommand {
  /** Index into the batch's `methods`. */
  readonly method: number
  /**
   * The actor's key. This string may be a slice that keeps the whole batch in memory. Copy it with
   * {@link copyString} before storing it.
   */
  readonly key: string
  /** Index into the batch's `traces`, or −1 if the command is not traced. */
  readonly trace: number
  readonly #bytes: Buffer
  readonly #start: number
  readonly #end: number

  constructor(method: number, key: string, trace: number, bytes: Buffer, start: number, end: number) {
    this.method = method
    this.key = key
    this.trace = trace
    this.#bytes = bytes
    this.#start = start
    this.#end = end
  }

  /** The canonical encoding of the argument array. May be malformed. */
  get args(): Buffer {
    return this.#bytes.subarray(this.#start, this.#end)
  }

  /** Returns a reader over the encoded arguments. */
  readArgs(): ByteReader {
    return new ByteReader(this.#bytes, this.#start, this.#end)
  }
}

/** Returns the command's trace context, or undefined if it is not traced. */
export function commandTraceOf({ traces }: Batch, { trace }: BatchCommand): string | undefined {
  // Avoid `traces[-1]`: it is a slow named-property lookup, measured at a fifth of a replica's time per
  // command.
  return trace < 0 ? undefined : traces[trace]
}

/** Maximum length of an actor's key, in characters. */
export const ACTOR_KEY_LENGTH_MAX = 256
/**
 * Maximum length of an actor type name or a method name, in characters. Error replies quote these names, so
 * the limit keeps those replies small.
 */
export const TYPE_OR_METHOD_NAME_LENGTH_MAX = 128
/**
 * Upper bound on the size in bytes of an encoded batch's header, which holds ids and counters. The bound
 * excludes commands, method names and trace contexts.
 */
export const BATCH_HEADER_BYTES_MAX = 128

/** Accumulates commands and encodes them as one batch. */
export class BatchWriter {
  readonly #commands = new ByteWriter(4096)
  readonly #names = new ByteWriter(256)
  readonly #traces = new ByteWriter(64)
  readonly #methods = new Map<string, Map<string, number>>()
  #methodCount = 0
  #traceCount = 0
  #lastTrace: string | undefined
  #lastMethod: (MethodName & { readonly index: number }) | undefined
  #count = 0

  get count(): number {
    return this.#count
  }

  /** Upper bound on the size in bytes of the encoded batch that `seal` would return now. */
  get sizeBytes(): number {
    return BATCH_HEADER_BYTES_MAX + this.#names.length + this.#traces.length + this.#commands.length
  }

  add(type: string, member: string, key: string, args: ByteSlice, trace: string | undefined): void {
    this.#commands.varint(this.#methodIndex(type, member))
    this.#commands.string(key)
    this.#commands.varint(trace === undefined ? 0 : this.#traceIndex(trace) + 1)
    this.#commands.slice(args)
    this.#count++
  }

  /** Returns the encoded batch and resets the writer. */
  seal(header: {
    readonly client: ClientId
    readonly session: SessionId
    readonly number: number
    readonly settledBelow: number
  }): Buffer {
    payload.reset()
    payload.byte(VERSION)
    payload.byte(Kind.Batch)
    payload.string(header.client)
    payload.varint(header.session)
    payload.varint(header.number)
    payload.varint(header.settledBelow)
    payload.varint(this.#traceCount)
    payload.raw(this.#traces.view())
    payload.varint(this.#methodCount)
    payload.raw(this.#names.view())
    payload.varint(this.#count)
    payload.raw(this.#commands.view())
    this.#reset()
    return payload.take()
  }

  #reset(): void {
    this.#commands.reset()
    this.#names.reset()
    this.#traces.reset()
    this.#methods.clear()
    this.#methodCount = 0
    this.#traceCount = 0
    this.#lastTrace = undefined
    this.#lastMethod = undefined
    this.#count = 0
  }

  #methodIndex(type: string, member: string): number {
    const last = this.#lastMethod // consecutive commands usually call the same method
    if (last?.type === type && last.member === member) return last.index
    const index = this.#indexOf(type, member)
    this.#lastMethod = { type, member, index }
    return index
  }

  #indexOf(type: string, member: string): number {
    let members = this.#methods.get(type)
    if (members === undefined) this.#methods.set(type, (members = new Map()))
    const known = members.get(member)
    if (known !== undefined) return known
    members.set(member, this.#methodCount)
    this.#names.string(type)
    this.#names.string(member)
    return this.#methodCount++
  }

  #traceIndex(trace: string): number {
    if (trace !== this.#lastTrace) {
      this.#lastTrace = trace
      this.#traces.string(trace)
      this.#traceCount++
    }
    return this.#traceCount - 1
  }
}

export function encodeOpenSessionEntry(opening: Omit<OpenSessionEntry, "_tag">): Buffer {
  payload.reset()
  payload.byte(VERSION)
  payload.byte(Kind.Opening)
  payload.string(opening.client)
  payload.varint(opening.number)
  return payload.take()
}

export function encodeAttestation(attestation: Omit<Attestation, "_tag">): Buffer {
  payload.reset()
  payload.byte(VERSION)
  payload.byte(Kind.Attestation)
  payload.string(attestation.replica)
  payload.varint(attestation.epoch)
  payload.varint(attestation.seq)
  payload.ascii(attestation.chain)
  payload.ascii(attestation.state)
  payload.byte(attestation.durable ? 1 : 0)
  return payload.take()
}

export function encodeReconfiguration(roster: Roster): Buffer {
  payload.reset()
  payload.byte(VERSION)
  payload.byte(Kind.Reconfiguration)
  writeRoster(payload, roster)
  return payload.take()
}

export function encodeSchemaUpgradeEntry(schema: Schema): Buffer {
  payload.reset()
  payload.byte(VERSION)
  payload.byte(Kind.Upgrade)
  writeSchema(payload, schema)
  return payload.take()
}

/** Encodes a mode-specific entry. The `write` callback appends its body. */
export function encodeModeSpecificEntry(kind: number, write: (writer: ByteWriter) => void): Buffer {
  payload.reset()
  payload.byte(VERSION)
  payload.byte(kind)
  write(payload)
  return payload.take()
}

export function encodeBuildAnnouncement({
  replica,
  build,
  isLeaving,
  knowsAll,
  seen,
}: Omit<BuildAnnouncementEntry, "_tag">): Buffer {
  payload.reset()
  payload.byte(VERSION)
  payload.byte(Kind.BuildAnnouncement)
  payload.string(replica)
  payload.byte(isLeaving ? 1 : 0)
  payload.byte(knowsAll ? 1 : 0)
  payload.varint(seen)
  writeBuild(payload, build)
  return payload.take()
}

export function encodeAbandonBuildEntry(answered: number): Buffer {
  payload.reset()
  payload.byte(VERSION)
  payload.byte(Kind.AbandonBuild)
  payload.varint(answered)
  return payload.take()
}

/**
 * Decodes a log entry's payload. Throws {@link Malformed} if the bytes are not a valid payload for this
 * version of Lockstep. Command arguments are validated later, when they are used.
 */
export function decodeEnvelope(bytes: Uint8Array): Envelope {
  const buffer = asBuffer(bytes)
  const reader = new ByteReader(buffer)
  const version = reader.byte()
  if (version !== VERSION) throw new Malformed(`unsupported envelope version ${version}, expected ${VERSION}`)
  const kind = reader.byte()
  const envelope = readKind(kind, reader, buffer)
  reader.end()
  return envelope
}

/**
 * The first byte of every envelope (ASCII "L"). A message that starts with another byte is not a Lockstep
 * entry.
 */
const VERSION = 0x4c
const Kind = {
  Opening: 0,
  Batch: 1,
  Attestation: 2,
  Reconfiguration: 3,
  Upgrade: 4,
  BuildAnnouncement: 7,
  AbandonBuild: 8,
} as const
const payload = new ByteWriter(64 * 1024)

function readKind(kind: number, reader: ByteReader, bytes: Buffer): Envelope {
  switch (kind) {
    case Kind.Opening:
      return readSessionOpening(reader)
    case Kind.Batch:
      return readBatch(reader, bytes)
    case Kind.Attestation:
      return readAttestation(reader)
    case Kind.Reconfiguration:
      return { _tag: "Reconfiguration", roster: readRoster(reader) }
    case Kind.Upgrade:
      return readSchemaEntry(reader)
    case Kind.BuildAnnouncement:
      return readBuildAnnouncement(reader)
    case Kind.AbandonBuild:
      return { _tag: "AbandonBuild", answered: reader.varint() }
    default: {
      const body = bytes.subarray(reader.position)
      reader.skip(body.length)
      return { _tag: "ModeSpecificEntry", kind, body }
    }
  }
}

function readAttestation(reader: ByteReader): Attestation {
  const replica = reader.name(ReplicaId)
  const epoch = Epoch(reader.varint())
  const seq = reader.varint()
  const chain = readDigest(reader)
  const state = readDigest(reader)
  return { _tag: "Attestation", replica, epoch, seq, chain, state, durable: reader.flag() }
}

function readSchemaEntry(reader: ByteReader): SchemaUpgradeEntry | RateLimitsEntry {
  const schema = readSchema(reader)
  const rateLimits = rateLimitsInSchema(schema)
  return rateLimits === undefined ? { _tag: "Upgrade", schema } : { _tag: "RateLimits", schema, rateLimits }
}

function readBuildAnnouncement(reader: ByteReader): BuildAnnouncementEntry {
  const replica = reader.name(ReplicaId)
  const [isLeaving, knowsAll] = [reader.flag(), reader.flag()]
  const seen = reader.varint()
  return { _tag: "BuildAnnouncement", replica, isLeaving, knowsAll, seen, build: readBuild(reader) }
}

function readSessionOpening(reader: ByteReader): OpenSessionEntry {
  return { _tag: "Opening", client: reader.name(ClientId), number: reader.varint() }
}

/**
 * In a batch with at least this many commands, the decoder converts the whole batch to one string and takes
 * the actor keys as substrings. In a smaller batch, decoding each key separately is faster.
 */
const STRING_SLICING_COMMANDS_MIN = 8

function readBatch(reader: ByteReader, bytes: Buffer): Batch {
  const client = reader.name(ClientId)
  const session = SessionId(reader.varint())
  const number = reader.varint()
  const settledBelow = reader.varint()
  if (settledBelow > number)
    throw new Malformed(
      "invalid batch: `settledBelow` (the number below which the client has all results) is greater than the number of the batch's first command",
    )
  const traces: Array<string> = []
  for (let left = reader.count(); left > 0; left--) traces.push(reader.string())
  const methods: Array<MethodName> = []
  for (let left = reader.count(); left > 0; left--)
    methods.push({ type: readName(reader), member: readName(reader) })
  const count = reader.count()
  if (count === 0) throw new Malformed("the batch has no commands")
  if (number + count > Number.MAX_SAFE_INTEGER) throw new Malformed("a command number exceeds 2^53 − 1")
  if (count >= STRING_SLICING_COMMANDS_MIN) reader.enableStringSlicing()
  const commands: Array<BatchCommand> = []
  for (let i = 0; i < count; i++) {
    const method = reader.varint()
    const key = reader.string()
    const trace = reader.varint() - 1
    const length = reader.varint()
    const start = reader.position
    reader.skip(length)
    if (method >= methods.length || trace >= traces.length)
      throw new Malformed("a command refers to a method or trace context that its batch does not list")
    if (key.length === 0 || key.length > ACTOR_KEY_LENGTH_MAX)
      throw new Malformed(`an actor key is empty or longer than ${ACTOR_KEY_LENGTH_MAX} characters`)
    commands.push(new BatchCommand(method, key, trace, bytes, start, reader.position))
  }
  return { _tag: "Batch", client, session, number, settledBelow, traces, methods, commands }
}

function readName(reader: ByteReader): string {
  const name = reader.string()
  if (name.length === 0 || name.length > TYPE_OR_METHOD_NAME_LENGTH_MAX)
    throw new Malformed(
      `an actor type or method name is empty or longer than ${TYPE_OR_METHOD_NAME_LENGTH_MAX} characters`,
    )
  return name
}
