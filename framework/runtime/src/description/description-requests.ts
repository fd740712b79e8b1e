import type { ActorClass } from "@lockstep/actor"
import { ClientId, digest, type GroupName, type ReplicaId } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import { SURVEY_ID_BYTES_MAX } from "../reports/outbox-query.ts"
import { descriptionRequestSubject, statusRequestSubject, voteSubject } from "../transport/subjects.ts"
import { RateLimiter } from "../timing/rate-limiter.ts"
import { Fragmenter } from "../transport/fragmenter.ts"

/** The reply to a reader that already has the replica's description. */
export const DESCRIPTION_UNCHANGED = Buffer.from("=")

/**
 * Returns a request for a replica's description. `known` is the digest of the one that the reader has. An
 * operator publishes the request on the subject of status requests, where earlier releases ignore a long payload
 * that is not JSON.
 */
export function encodeDescriptionRequest(client: ClientId, known = ""): Buffer {
  return Buffer.from(`describe ${client} ${known}`.padEnd(SURVEY_ID_BYTES_MAX + 1))
}

/** Returns the short digest by which a request names a description. */
export function descriptionDigestOf(bytes: Uint8Array): string {
  return digest(bytes).slice(0, 32)
}

/**
 * Replies to requests for the description of this replica's classes, until the connection closes. The
 * description is built at the first request, so a group without such readers pays nothing for it.
 */
export function serveDescription(
  connection: Connection,
  { group, replica }: { readonly group: GroupName; readonly replica: ReplicaId },
  actors: ReadonlyArray<ActorClass>,
): void {
  const rate = new RateLimiter(DESCRIPTIONS_PER_SECOND)
  let described: Promise<{ readonly bytes: Buffer; readonly digest: string }> | undefined
  const describe = async (): NonNullable<typeof described> => {
    const bytes = (await import("./description.ts")).encodeDescription(actors)
    return { bytes, digest: descriptionDigestOf(bytes) }
  }
  const answer = async (request: Uint8Array): Promise<void> => {
    const [, client, known] =
      REQUEST.exec(Buffer.from(request.subarray(0, REQUEST_BYTES_MAX)).toString()) ?? []
    if (client === undefined || known === undefined) return
    const own = await (described ??= describe())
    const subject = voteSubject(group, replica, ClientId(client))
    if (known === own.digest) return connection.publish(subject, DESCRIPTION_UNCHANGED)
    if (connection.isCongested || !rate.take()) return
    for (const part of new Fragmenter().split(own.bytes, connection.payloadBytesMax))
      connection.publish(subject, part)
  }
  for (const subject of [descriptionRequestSubject(group, replica), statusRequestSubject(group)])
    connection.subscribe(subject, (_, request) => {
      // A failure to describe must not stop the replica. The reader reports that no description came.
      answer(request).catch(() => (described = undefined))
    })
}

const REQUEST = /^describe (c[0-9a-f]{24}) ([0-9a-f]*) *$/
const REQUEST_BYTES_MAX = 256
const DESCRIPTIONS_PER_SECOND = 100
