import { randomBytes } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import { ClientId, type GroupName, type ReplicaId } from "@lockstep/core"
import {
  checkServesLogs,
  type Connection,
  describeGroup,
  type GroupDescriptor,
  LogUnavailable,
} from "@lockstep/nats"
import { decodeGroup, encodeGroup, type KnownGroup } from "./known-group.ts"
import { groupSubject, voteSubject, votesSubject } from "../transport/subjects.ts"

// The log's metadata is the authoritative description of a group. While the log is unavailable, modes that do
// not need it fall back to a replica's cached copy.

/**
 * How long a starting replica waits for the log before it uses its cached copy. A caller waits only
 * `CALLER_TIMEOUT_MS`, and then also asks the replicas.
 */
const REPLICA_MS_MAX = 1000
const CALLER_MS_MAX = 250
/** Interval between lookup requests to the replicas. */
const AGAIN_MS = 250

/**
 * Looks up a group for a client: from the log's metadata or, if the log is slow or unavailable, from any
 * reachable replica. Rejects with the errors of `describeGroup`.
 */
export async function findGroup(connection: Connection, group: GroupName): Promise<GroupDescriptor> {
  const stated = checkServesLogs(connection).then(() => describeGroup(connection, group))
  const found = await unlessAway(stated, CALLER_MS_MAX)
  if (found !== undefined) return found
  using nearby = new Nearby(connection, group)
  const told = await Promise.race([nearby.answer, sleep(REPLICA_MS_MAX)])
  return told ?? (await Promise.race([nearby.answer, stated]))
}

/**
 * Looks up a group for a replica that can run without the log. Returns and caches the result of `stated`, or
 * falls back to the cached copy if the log is unavailable.
 */
export async function rememberGroup(
  known: KnownGroup,
  stated: Promise<GroupDescriptor>,
): Promise<GroupDescriptor> {
  const found = await unlessAway(stated, REPLICA_MS_MAX)
  if (found === undefined) return known.read() ?? stated
  known.write(found)
  return found
}

/**
 * Resolves with undefined if the log is unavailable or takes longer than `ms`. Other errors propagate,
 * because a rejection by the log overrides any cached copy.
 */
function unlessAway(stated: Promise<GroupDescriptor>, ms: number): Promise<GroupDescriptor | undefined> {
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
class Nearby implements Disposable {
  readonly answer: Promise<GroupDescriptor>
  readonly #stops: ReadonlyArray<() => void>

  constructor(connection: Connection, group: GroupName) {
    const client = ClientId(`c${randomBytes(12).toString("hex")}`)
    const { promise, resolve } = Promise.withResolvers<GroupDescriptor>()
    this.answer = promise
    const unsubscribe = connection.subscribe(votesSubject(group, client), (_, bytes) => {
      try {
        resolve(decodeGroup(bytes))
      } catch {
        // Ignore a malformed reply. Another replica may send a valid one.
      }
    })
    const ask = (): void => connection.publish(groupSubject(group), Buffer.from(client))
    const timer = setInterval(ask, AGAIN_MS)
    ask()
    this.#stops = [unsubscribe, () => clearInterval(timer)]
  }

  [Symbol.dispose](): void {
    for (const stop of this.#stops) stop()
  }
}

/** Replies to clients' requests for the group descriptor until the connection closes. */
export function tellGroup(
  connection: Connection,
  known: { readonly group: GroupDescriptor },
  replica: ReplicaId,
): void {
  const { group } = known.group
  connection.subscribe(groupSubject(group), (_, bytes) => {
    const client = Buffer.from(bytes).toString()
    if (!/^c[0-9a-f]{24}$/.test(client)) return // untrusted input
    connection.publish(voteSubject(group, replica, ClientId(client)), Buffer.from(encodeGroup(known.group)))
  })
}
