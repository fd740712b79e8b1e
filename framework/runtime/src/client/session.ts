import { ByteReader, ByteWriter, Malformed, Partition, type ReplicaId } from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"

/** What a caller was told, by partition: in the words of the mode's own protocol. */
export type Told = ReadonlyMap<Partition, Uint8Array>

/** As one text, for a header or a cookie; empty where nothing was told that could be missed elsewhere. */
export function encodeSession(told: Told, { logIds }: Pick<GroupDescriptor, "logIds">): string {
  if (told.size === 0) return ""
  const writer = new ByteWriter(256)
  writer.byte(VERSION)
  writer.string(tagOf(logIds))
  writer.varint(told.size)
  for (const [partition, bytes] of told) {
    writer.varint(partition)
    writer.bytes(bytes)
  }
  return writer.take().toString("base64url")
}

/** Nothing for a session of a group that was there before, under the same name: what that one told is gone. Throws TypeError for what is no session. */
export function decodeSession(text: string, { logIds }: Pick<GroupDescriptor, "logIds">): Told {
  const told = new Map<Partition, Uint8Array>()
  if (text === "") return told
  try {
    const reader = new ByteReader(Buffer.from(text, "base64url"))
    if (reader.byte() !== VERSION) throw new Malformed("not a session of this version")
    const isOfThisGroup = reader.string() === tagOf(logIds)
    for (let count = reader.count(); count > 0; count--)
      told.set(Partition(reader.varint()), Buffer.from(reader.bytes()))
    reader.end()
    return isOfThisGroup ? told : new Map()
  } catch (cause) {
    if (!(cause instanceof Malformed)) throw cause
    throw new TypeError(`session ${JSON.stringify(text.slice(0, 100))} is none that a client has told`, {
      cause,
    })
  }
}

/** Tells a group from another that was made in its place. */
function tagOf([logId = ""]: ReadonlyArray<string>): string {
  return logId.slice(0, 8)
}

const VERSION = 1

/** Some replicas do not have all that the session was told, as far as is known: they are cut off, or away. They will have it once they are back. */
export class NotConverged extends Error {
  readonly _tag = "NotConverged"
  override readonly name = "NotConverged"
  readonly missing: ReadonlyArray<ReplicaId>

  constructor(missing: ReadonlyArray<ReplicaId>) {
    super(
      `${missing.join(", ")} did not say in time that all of this session is there. Nothing is lost: replicas that are cut off, or away, get it when they are back`,
    )
    this.missing = missing
  }
}
