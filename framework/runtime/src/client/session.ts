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
export function decodeSession(text: string, { logIds }: Pick<GroupDescriptor, "logIds">): SessionToken {
  const token = new Map<Partition, Uint8Array>()
  if (text === "") return token
  try {
    const reader = new ByteReader(Buffer.from(text, "base64url"))
    if (reader.byte() !== VERSION) throw new Malformed("unsupported session token version")
    const isOfThisGroup = reader.string() === groupTagOf(logIds)
    for (let count = reader.count(); count > 0; count--)
      token.set(Partition(reader.varint()), Buffer.from(reader.bytes()))
    reader.end()
    return isOfThisGroup ? token : new Map()
  } catch (cause) {
    if (!(cause instanceof Malformed)) throw cause
    throw new TypeError(
      `Invalid session token ${JSON.stringify(text.slice(0, 100))}. Pass \`client.session\` unchanged.`,
      {
        cause,
      },
    )
  }
}

/** Returns a tag that distinguishes a group from a recreated group of the same name. */
function groupTagOf([logId = ""]: ReadonlyArray<string>): string {
  return logId.slice(0, 8)
}

const VERSION = 1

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
