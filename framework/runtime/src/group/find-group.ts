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

// The log says what a group is. Where it is away, whoever can do without it goes by what a replica last knew.

/** The log is away where it does not answer within so long, milliseconds: for a replica that starts, and for a caller, whom a replica may answer as well. */
const REPLICA_MS_MAX = 1000
const CALLER_MS_MAX = 250
/** Between two questions to the replicas nearby. */
const AGAIN_MS = 250

/** For a caller: as the log says, or a replica nearby. Rejects as `describeGroup` does. */
export async function findGroup(connection: Connection, group: GroupName): Promise<GroupDescriptor> {
  const stated = checkServesLogs(connection).then(() => describeGroup(connection, group))
  const found = await unlessAway(stated, CALLER_MS_MAX)
  if (found !== undefined) return found
  using nearby = new Nearby(connection, group)
  const told = await Promise.race([nearby.answer, sleep(REPLICA_MS_MAX)])
  return told ?? (await Promise.race([nearby.answer, stated]))
}

/** For a replica that can do without the log: as `stated` there, or as it was known last. */
export async function rememberGroup(
  known: KnownGroup,
  stated: Promise<GroupDescriptor>,
): Promise<GroupDescriptor> {
  const found = await unlessAway(stated, REPLICA_MS_MAX)
  if (found === undefined) return known.read() ?? stated
  known.write(found)
  return found
}

/** Undefined where the log does not answer soon. What it refuses is refused: it is right, whatever anybody remembers. */
function unlessAway(stated: Promise<GroupDescriptor>, ms: number): Promise<GroupDescriptor | undefined> {
  const soon = stated.catch((cause: unknown) => {
    if (!(cause instanceof LogUnavailable)) throw cause
    return undefined
  })
  return Promise.race([soon, sleep(ms, undefined, { ref: false })])
}

/** Asks the replicas that can be reached what the group is, until one answers. */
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
        // another one may know better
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

/** A replica answers callers who ask what the group is, as long as it is connected. */
export function tellGroup(
  connection: Connection,
  known: { readonly group: GroupDescriptor },
  replica: ReplicaId,
): void {
  const { group } = known.group
  connection.subscribe(groupSubject(group), (_, bytes) => {
    const client = Buffer.from(bytes).toString()
    if (!/^c[0-9a-f]{24}$/.test(client)) return // anybody may write here
    connection.publish(voteSubject(group, replica, ClientId(client)), Buffer.from(encodeGroup(known.group)))
  })
}
