import { ByteReader, ByteWriter, Malformed, unlessMalformed } from "./bytes.ts"
import { DIGEST_LENGTH } from "./digest.ts"
import { ClientId, type Digest, Epoch, GroupName, Partition, ReplicaId, SessionId } from "./ids.ts"

/**
 * The claim that a replica makes in its vote: which log entry it executed, and with what outcomes. Two votes
 * match only if all fields are equal.
 *
 * With at most f faulty replicas, f+1 matching votes prove that the outcomes are correct. `chain` is a hash
 * of the log up to this entry, so matching votes also prove that the voting replicas read the same earlier
 * entries.
 */
export interface VoteStatement {
  readonly group: GroupName
  readonly epoch: Epoch
  readonly partition: Partition
  readonly seq: number
  readonly chain: Digest
  readonly client: ClientId
  readonly session: SessionId
  /** The sequence number of the batch's first command. */
  readonly number: number
  /** The number of commands in the batch. 0 if the log entry opens a session instead of carrying a batch. */
  readonly count: number
  /** The digest of the batch's encoded outcomes. */
  readonly outcomes: Digest
}

/**
 * One message of a replica's vote, which is its reply to a batch of commands. The message holds the replica's
 * statement (the log entry that it executed and a digest of the outcomes). It may also hold one part of the
 * encoded outcomes.
 */
export interface Vote {
  readonly replica: ReplicaId
  /** The encoded statement as a Latin-1 string, so that statements can be compared with `===`. */
  readonly statement: string
  /**
   * The number of parts into which the encoded outcomes are split, or 0 if the vote carries no outcomes. The
   * `part` field gives the index of the part in this message.
   */
  readonly parts: number
  readonly part: number
  readonly bytes: Buffer
  /**
   * The ids of the tracing spans in which the replica executed the commands. Clients do not compare these ids
   * when counting votes, and do not trust them.
   */
  readonly spans: VoteTraceSpanIds | undefined
}

/**
 * Maps the index of each traced command in a batch to the id of the tracing span in which the replica
 * executed that command. The ids are opaque to everything except the tracer.
 */
export type VoteTraceSpanIds = ReadonlyMap<number, string>

/** Maximum number of span ids in one vote. */
export const VOTE_TRACE_SPAN_IDS_MAX = 1024
/** Maximum length of a span id, in characters. */
export const SPAN_ID_LENGTH_MAX = 32

/**
 * Maximum number of bytes of encoded command outcomes in one vote message. If the NATS server has a lower
 * payload limit, {@link splitVote} splits the message further.
 */
export const VOTE_PART_BYTES_MAX = 512 * 1024

export function encodeVoteStatement(statement: VoteStatement): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.string(statement.group)
  writer.varint(statement.epoch)
  writer.varint(statement.partition)
  writer.varint(statement.seq)
  writer.ascii(statement.chain)
  writer.string(statement.client)
  writer.varint(statement.session)
  writer.varint(statement.number)
  writer.varint(statement.count)
  writer.ascii(statement.outcomes)
  return writer.take()
}

/**
 * Decodes a vote statement from its encoded bytes, given as a Latin-1 string. Throws {@link Malformed} if the
 * bytes are invalid.
 */
export function decodeVoteStatement(text: string): VoteStatement {
  const reader = new ByteReader(Buffer.from(text, "latin1"))
  if (reader.byte() !== VERSION) throw new Malformed("unsupported vote statement version")
  const statement: VoteStatement = {
    group: reader.name(GroupName),
    epoch: Epoch(reader.varint()),
    partition: Partition(reader.varint()),
    seq: reader.varint(),
    chain: readDigest(reader),
    client: reader.name(ClientId),
    session: SessionId(reader.varint()),
    number: reader.varint(),
    count: reader.varint(),
    outcomes: readDigest(reader),
  }
  reader.end()
  return statement
}

/**
 * Encodes a vote, which is a replica's reply to a batch of commands. Returns one message, or several if the
 * commands' outcomes are large. If `outcomes` is undefined, the vote carries only `statement`, which contains
 * a digest of the outcomes.
 */
export function encodeVote(
  replica: ReplicaId,
  statement: Uint8Array,
  outcomes: Uint8Array | undefined,
  spans?: VoteTraceSpanIds,
): ReadonlyArray<Buffer> {
  if (outcomes === undefined) return [encodePart({ replica, statement, spans, parts: 0, part: 0 }, NOTHING)]
  if (outcomes.length <= VOTE_PART_BYTES_MAX)
    return [encodePart({ replica, statement, spans, parts: 1, part: 0 }, outcomes)]
  const parts = Math.ceil(outcomes.length / VOTE_PART_BYTES_MAX)
  return Array.from({ length: parts }, (_, part) =>
    encodePart(
      { replica, statement, parts, part, spans: part === 0 ? spans : undefined },
      outcomes.subarray(part * VOTE_PART_BYTES_MAX, (part + 1) * VOTE_PART_BYTES_MAX),
    ),
  )
}

/**
 * Splits one message from {@link encodeVote} into messages of at most `bytesMax` bytes, in the same format.
 * Returns the message unchanged if it is not a vote, or if the vote's header leaves too little space for
 * outcome bytes.
 *
 * `encodeVote` may already have divided a large vote into several parts. In that case, this function splits
 * every part into the same number of pieces, so the last pieces may be empty.
 *
 * Piece sizes are powers of two. If a vote is sent twice with the same number of pieces, both copies are
 * therefore split at the same offsets.
 */
export function splitVote(message: Uint8Array, bytesMax: number): ReadonlyArray<Uint8Array> {
  const vote = bytesMax >= 2 * VOTE_PART_BYTES_MAX ? undefined : unlessMalformed(() => decodeVote(message))
  if (vote === undefined || (vote.parts <= 1 && message.length <= bytesMax)) return [message]
  const { replica, bytes } = vote
  const statement = Buffer.from(vote.statement, "latin1")
  const room = bytesMax - FRAMING_BYTES_MAX - replica.length - statement.length
  if (room < PART_BYTES_MIN) return [message]
  const size = 2 ** Math.floor(Math.log2(room))
  const count = Math.max(1, Math.ceil((vote.parts > 1 ? VOTE_PART_BYTES_MAX : bytes.length) / size))
  return Array.from({ length: count }, (_, index) => {
    const header = { replica, statement, parts: vote.parts * count, part: vote.part * count + index }
    const piece = bytes.subarray(index * size, (index + 1) * size)
    const traced = encodePart({ ...header, spans: index === 0 ? vote.spans : undefined }, piece)
    // Drop the span ids if they do not fit: tracing must not make a call fail.
    return traced.length <= bytesMax ? traced : encodePart({ ...header, spans: undefined }, piece)
  })
}

/** Decodes a vote message. The returned `bytes` are a view of the input. Throws {@link Malformed}. */
export function decodeVote(bytes: Uint8Array): Vote {
  const reader = new ByteReader(bytes)
  const version = reader.byte()
  if (version !== VERSION && version !== TRACED) throw new Malformed("unsupported vote version")
  const replica = reader.name(ReplicaId)
  const statement = reader.ascii(reader.varint())
  const parts = reader.varint()
  const part = reader.varint()
  const isTooLong = parts * Math.max(bytes.length, PART_BYTES_MIN) > VOTE_BYTES_MAX
  if (isTooLong || (parts === 0 ? part !== 0 : part >= parts))
    throw new Malformed(
      `a replica's vote (its reply to a batch) is invalid: either part index ${part} is out of range for ${parts} parts, or the parts together exceed ${VOTE_BYTES_MAX} bytes`,
    )
  const spans = version === TRACED ? readSpans(reader) : undefined
  if (parts === 0) reader.end()
  return { replica, statement, parts, part, bytes: reader.raw(reader.remaining), spans }
}

const VERSION = 0x56
/**
 * The format version byte of a vote that carries tracing span ids. Most votes carry no span ids. Those votes
 * use the plain format, which omits the span id field to save bytes.
 */
const TRACED = 0x57
/**
 * Maximum total size of all parts of one vote. Bounds the memory that a faulty replica can make a client use
 * for reassembly.
 */
const VOTE_BYTES_MAX = 64 * 1024 * 1024
const PART_BYTES_MIN = 1024
/**
 * Bytes reserved for the framing of a vote message: the version byte, the length prefixes of the replica id
 * and the statement, the part count and the part index.
 */
const FRAMING_BYTES_MAX = 16
const NOTHING = new Uint8Array(0)
const writer = new ByteWriter(1024)

function encodePart({ replica, statement, parts, part, spans }: PartHeader, bytes: Uint8Array): Buffer {
  const isTraced = spans !== undefined && spans.size > 0
  writer.reset()
  writer.byte(isTraced ? TRACED : VERSION)
  writer.string(replica)
  writer.bytes(statement)
  writer.varint(parts)
  writer.varint(part)
  if (isTraced) writeSpans(spans)
  return Buffer.concat([writer.view(), bytes])
}

interface PartHeader {
  readonly replica: ReplicaId
  readonly statement: Uint8Array
  readonly parts: number
  readonly part: number
  readonly spans: VoteTraceSpanIds | undefined
}

/** Writes the span ids, which must be in command order. */
function writeSpans(spans: VoteTraceSpanIds): void {
  writer.varint(spans.size)
  for (const [index, id] of spans) {
    writer.varint(index)
    writer.string(id)
  }
}

function readSpans(reader: ByteReader): VoteTraceSpanIds {
  const count = reader.count()
  if (count === 0 || count > VOTE_TRACE_SPAN_IDS_MAX)
    throw new Malformed(
      `a replica's vote carries ${count} tracing span ids, expected 1 to ${VOTE_TRACE_SPAN_IDS_MAX}`,
    )
  const spans = new Map<number, string>()
  let next = 0
  for (let left = count; left > 0; left--) {
    const index = reader.varint()
    const id = reader.string()
    if (index < next)
      throw new Malformed("the tracing span ids in a replica's vote are not sorted by command index")
    if (id.length === 0 || id.length > SPAN_ID_LENGTH_MAX)
      throw new Malformed(
        `a tracing span id in a replica's vote is empty or longer than ${SPAN_ID_LENGTH_MAX} characters`,
      )
    spans.set(index, id)
    next = index + 1
  }
  return spans
}

/**
 * Reads a digest of 64 hexadecimal characters. Throws {@link Malformed} if the next bytes are not such a
 * digest.
 */
export function readDigest(reader: ByteReader): Digest {
  const text = reader.ascii(DIGEST_LENGTH)
  if (!DIGEST.test(text)) throw new Malformed("expected a digest of 64 hexadecimal characters")
  return text as Digest // just checked
}

const DIGEST = /^[0-9a-f]{64}$/
