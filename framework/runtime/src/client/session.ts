import { ByteReader, ByteWriter, Malformed, Partition, type ReplicaId } from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"

/**
 * A decoded session token. For each partition, it records how recent a state the client has seen, in an
 * encoding that depends on the replication mode.
 */
export type SessionToken = ReadonlyMap<Partition, Uint8Array>

/**
 * Encodes a session token as a string for a header or cookie. Returns an empty string if there is no state to
 * carry over.
 */
export function encodeSession(token: SessionToken, { logIds }: Pick<GroupDescriptor, "logIds">): string {
  if (token.size === 0) return ""
  const writer = new ByteWriter(256)
  writer.byte(VERSION)
  writer.string(groupTagOf(logIds))
  writer.varint(token.size)
  for (const [partition, bytes] of token) {
    writer.varint(partition)
    writer.bytes(bytes)
  }
  return writer.take().toString("base64url")
}

/**
 * Parses a session token, or throws TypeError if it is invalid. A token from an earlier group of the same
 * name decodes as empty, because that group's state is gone.
 */
export function decodeSession(text: string, group: Pick<GroupDescriptor, "logIds">): SessionToken {
  return new InheritedSession(text).take(group)
}

/** The session token that was passed to `connect()`. Each group takes its part when the client opens it. */
export class InheritedSession {
  /** The parts that no group has taken, by the tag of their group. */
  readonly #parts: Map<string, SessionToken>

  /** Throws TypeError if the token is invalid. */
  constructor(text: string) {
    try {
      this.#parts = new Map(splitSession(text).map(readGroupPart))
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
      throw new TypeError(
        `Invalid session token ${JSON.stringify(text.slice(0, 100))}. Pass \`client.session\` unchanged.`,
        { cause },
      )
    }
  }

  take({ logIds }: Pick<GroupDescriptor, "logIds">): SessionToken {
    const tag = groupTagOf(logIds)
    const part = this.#parts.get(tag) ?? new Map()
    this.#parts.delete(tag)
    return part
  }

  /** The tokens of the groups that this client has not opened, which the next client may need. */
  get rest(): ReadonlyArray<string> {
    return [...this.#parts]
      .slice(0, INHERITED_GROUPS_MAX)
      .map(([tag, token]) => encodeSession(token, { logIds: [tag] }))
  }
}

/** The session token of a single call, of which the call replaces the part for its own partition. */
export class CallSession {
  readonly #groups: Map<string, SessionToken>
  /** The last result of `with`. The calls of one batch all ask for the same token. */
  #last:
    | {
        readonly tag: string
        readonly partition: Partition
        readonly part: Uint8Array
        readonly text: string
      }
    | undefined

  /** Throws Malformed if the token is invalid. */
  constructor(text: string) {
    this.#groups = new Map(splitSession(text).slice(0, INHERITED_GROUPS_MAX).map(readGroupPart))
  }

  partsOf({ logIds }: Pick<GroupDescriptor, "logIds">): SessionToken | undefined {
    return this.#groups.get(groupTagOf(logIds))
  }

  /** Returns the token with one part replaced. */
  with({ logIds }: Pick<GroupDescriptor, "logIds">, partition: Partition, part: Uint8Array): string {
    const tag = groupTagOf(logIds)
    if (
      this.#last?.tag !== tag ||
      this.#last.partition !== partition ||
      Buffer.compare(this.#last.part, part) !== 0
    )
      this.#last = { tag, partition, part, text: this.#encodeWith(tag, partition, part) }
    return this.#last.text
  }

  #encodeWith(tag: string, partition: Partition, part: Uint8Array): string {
    const own = new Map(this.#groups.get(tag)).set(partition, part)
    const others = [...this.#groups].filter(([other]) => other !== tag)
    // The newest part comes first, so that the limit drops the group that was used least recently.
    return joinSessions(
      [[tag, own] as const, ...others].map(([id, token]) => encodeSession(token, { logIds: [id] })),
    )
  }
}

/** A part whose group was deleted is never taken. The limit keeps such parts from piling up. */
const INHERITED_GROUPS_MAX = 64

/** Combines the tokens of several groups. A single token stays as it is. */
export function joinSessions(tokens: ReadonlyArray<string>): string {
  const parts = tokens.filter((token) => token !== "")
  if (parts.length <= 1) return parts[0] ?? ""
  const writer = new ByteWriter(256)
  writer.byte(SEVERAL_GROUPS_VERSION)
  writer.varint(parts.length)
  for (const part of parts) writer.bytes(Buffer.from(part, "base64url"))
  return writer.take().toString("base64url")
}

function splitSession(text: string): ReadonlyArray<Uint8Array> {
  if (text === "") return []
  const bytes = Buffer.from(text, "base64url")
  const reader = new ByteReader(bytes)
  if (reader.byte() !== SEVERAL_GROUPS_VERSION) return [bytes]
  const parts = Array.from({ length: reader.count() }, () => reader.bytes())
  reader.end()
  return parts
}

function readGroupPart(bytes: Uint8Array): readonly [tag: string, token: SessionToken] {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("unsupported session token version")
  const [tag, token] = [reader.string(), new Map<Partition, Uint8Array>()]
  for (let count = reader.count(); count > 0; count--)
    token.set(Partition(reader.varint()), Buffer.from(reader.bytes()))
  reader.end()
  return [tag, token]
}

/** Returns a tag that distinguishes a group from a recreated group of the same name. */
function groupTagOf([logId = ""]: ReadonlyArray<string>): string {
  return logId.slice(0, 8)
}

const VERSION = 1
const SEVERAL_GROUPS_VERSION = 2

/**
 * `client.converged()` timed out: some replicas did not confirm that they have everything this session has
 * seen. They are probably down or cut off.
 *
 * Effect: Nothing is lost. The replicas catch up when they reconnect.
 *
 * Remedy: Restore the replicas in `missing`, then call `converged()` again.
 */
export class NotConverged extends Error {
  readonly _tag = "NotConverged"
  override readonly name = "NotConverged"
  /** The replicas that did not confirm. */
  readonly missing: ReadonlyArray<ReplicaId>

  constructor(missing: ReadonlyArray<ReplicaId>) {
    super(
      `Timed out waiting for ${missing.join(", ")} to receive all writes that this client has made or read. The timeout does not undo any write. Replicas that are down or unreachable receive the writes when they reconnect.`,
    )
    this.missing = missing
  }
}
