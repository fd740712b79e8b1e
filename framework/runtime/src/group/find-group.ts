import { randomBytes } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import { ClientId, GroupName, type ReplicaId } from "@lockstep/core"
import {
  checkJetStream,
  type Connection,
  describeGroup,
  type GroupDescriptor,
  LogUnavailable,
} from "@lockstep/nats"
import { decodeGroupDescriptor, encodeGroupDescriptor, type GroupDescriptorCache } from "./cached-group.ts"
import { groupLookupSubject, voteSubject, allVotesSubject } from "../transport/subjects.ts"

// The log's metadata is the authoritative description of a group. While the log is unavailable, modes that do
// not need it fall back to a replica's cached copy.

/**
 * How long a starting replica waits to read the group's configuration from the log, before it uses its cached
 * copy. A client has the shorter timeout `CALLER_TIMEOUT_MS`, after which it also asks the replicas for the
 * configuration.
 */
const REPLICA_TIMEOUT_MS = 1000
export const CALLER_TIMEOUT_MS = 250
/** Interval between lookup requests to the replicas. */
const RESEND_MS = 250

/**
 * Looks up a group for a client: from the log's metadata or, if the log is slow or unavailable, from any
 * reachable replica. Rejects with the errors of `describeGroup`. If the replicas are asked, `onOtherGroup`
 * receives the names of the groups that they announce beside this one.
 */
export async function findGroup(
  connection: Connection,
  group: GroupName,
  onOtherGroup: (name: GroupName) => void = () => undefined,
): Promise<GroupDescriptor> {
  const stated = checkJetStream(connection).then(() => describeGroup(connection, group))
  const found = await unlessLogUnavailable(stated, CALLER_TIMEOUT_MS)
  if (found !== undefined) return found
  using lookup = new GroupLookup(connection, group, onOtherGroup)
  const fromReplica = await Promise.race([lookup.answer, sleep(REPLICA_TIMEOUT_MS)])
  return fromReplica ?? (await Promise.race([lookup.answer, stated]))
}

/**
 * Returns the group's configuration for a replica that can run without the log. `stated` is the pending read
 * of the configuration from the log's metadata. If that read succeeds, its result is cached and returned. If
 * the log is slow or unavailable, the cached copy is returned, if there is one.
 */
export async function findGroupWithCacheFallback(
  known: GroupDescriptorCache,
  stated: Promise<GroupDescriptor>,
): Promise<GroupDescriptor> {
  const found = await unlessLogUnavailable(stated, REPLICA_TIMEOUT_MS)
  if (found === undefined) return known.read() ?? stated
  known.write(found)
  return found
}

/**
 * Waits for `stated`, a read of the streams' metadata. Resolves with undefined if the log is
 * unavailable or the read takes longer than `ms`. Rejects on any other error, such as an unknown group,
 * because a cached copy must not hide such an error.
 */
export function unlessLogUnavailable<Result>(
  stated: Promise<Result>,
  ms: number,
): Promise<Result | undefined> {
  const soon = stated.catch((cause: unknown) => {
    if (!(cause instanceof LogUnavailable)) throw cause
    return undefined
  })
  return Promise.race([soon, sleep(ms, undefined, { ref: false })])
}

/**
 * Requests the group descriptor from all reachable replicas, repeatedly, until disposed. `answer` is the
 * first valid reply.
 */
class GroupLookup implements Disposable {
  readonly answer: Promise<GroupDescriptor>
  readonly #stops: ReadonlyArray<() => void>

  constructor(connection: Connection, group: GroupName, onOtherGroup: (name: GroupName) => void) {
    const client = ClientId(`c${randomBytes(12).toString("hex")}`)
    const { promise, resolve } = Promise.withResolvers<GroupDescriptor>()
    this.answer = promise
    const unsubscribe = connection.subscribe(allVotesSubject(group, client), (_, bytes) => {
      const other = ANNOUNCEMENT.exec(Buffer.from(bytes).toString())?.[1]
      if (other !== undefined) return onOtherGroup(GroupName(other))
      try {
        resolve(decodeGroupDescriptor(bytes))
      } catch {
        // Ignore a malformed reply. Another replica may send a valid one.
      }
    })
    const sendRequest = (): void => connection.publish(groupLookupSubject(group), Buffer.from(client))
    const timer = setInterval(sendRequest, RESEND_MS)
    sendRequest()
    this.#stops = [unsubscribe, () => clearInterval(timer)]
  }

  [Symbol.dispose](): void {
    for (const stop of this.#stops) stop()
  }
}

/** Replies to clients' requests for the group descriptor until the connection closes. */
export function serveGroupDescriptor(
  connection: Connection,
  known: { readonly group: GroupDescriptor },
  replica: ReplicaId,
): void {
  answerLookups(connection, { group: known.group.group, replica }, () => encodeGroupDescriptor(known.group))
}

/**
 * Tells clients that look up the default group about another group of the same replica. While the log is
 * unavailable, they cannot list the groups, and the default group may be down.
 */
export function announceGroup(
  connection: Connection,
  {
    group,
    defaultGroup,
    replica,
  }: { readonly group: GroupName; readonly defaultGroup: GroupName; readonly replica: ReplicaId },
): void {
  answerLookups(connection, { group: defaultGroup, replica }, () => `other group ${group}`)
}

const ANNOUNCEMENT = /^other group ([\w-]{1,64})$/

function answerLookups(
  connection: Connection,
  { group, replica }: { readonly group: GroupName; readonly replica: ReplicaId },
  reply: () => string,
): void {
  connection.subscribe(groupLookupSubject(group), (_, bytes) => {
    const client = Buffer.from(bytes).toString()
    if (!/^c[0-9a-f]{24}$/.test(client)) return // untrusted input
    connection.publish(voteSubject(group, replica, ClientId(client)), Buffer.from(reply()))
  })
}
