import { ByteReader, ByteWriter, Malformed, type ByteSlice } from "./bytes.ts"
import { beginEntry, clientSource, entryKind } from "./entry-table.ts"
import { ClientId, SessionId } from "./ids.ts"

// Batches are the hot path, so they are written and read by hand instead of by a codec.

/** The commands that one client has issued in one event loop turn. */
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

interface MethodName {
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
  /** The batch's bytes. The arguments lie between `start` and `end`. */
  readonly buffer: Buffer
  readonly start: number
  readonly end: number

  constructor(method: number, key: string, trace: number, bytes: Buffer, start: number, end: number) {
    this.method = method
    this.key = key
    this.trace = trace
    this.buffer = bytes
    this.start = start
    this.end = end
  }

  /** The canonical encoding of the argument array. May be malformed. */
  get args(): Buffer {
    return this.buffer.subarray(this.start, this.end)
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
    const payload = beginEntry(BATCH_ENTRY.kind)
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

export const BATCH_ENTRY = entryKind({ kind: 1, body: { read: readBatch }, writer: clientSource })

/**
 * In a batch with at least this many commands, the decoder converts the whole batch to one string and takes
 * the actor keys as substrings. In a smaller batch, decoding each key separately is faster.
 */
const STRING_SLICING_COMMANDS_MIN = 8

function readBatch(reader: ByteReader): Batch {
  const bytes = reader.buffer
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
