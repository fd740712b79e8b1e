import { setTimeout as sleep } from "node:timers/promises"
import { type ActorDefinition, type KeyPage, KEYS_CALL_KEY, KEYS_METHOD } from "@lockstep/actor"
import {
  clientClosedError,
  encode,
  InvalidArgument,
  Overloaded,
  type Partition,
  type Partitioning,
  sliceOf,
} from "@lockstep/core"
import { ListingPosition, type ReplicationMode } from "@lockstep/replication"
import { defaultReadConsistencyOf } from "../classes/hosting.ts"
import type { ReplicaContractPoller } from "./contract-watch.ts"
import type { CallRequest } from "./pending-call.ts"

/** The part of a group's transport that a listing needs. */
interface ListedGroup {
  readonly group: { readonly group: string; readonly partitions: number }
  callTo(
    target: { readonly type: string; readonly key: string; readonly partition: Partition },
    mode: ReplicationMode,
  ): (...request: CallRequest) => Promise<unknown>
  readLog?(partition: Partition): Promise<void>
  readonly contracts?: Pick<ReplicaContractPoller, "supportOf" | "askAgain">
}

/** The class whose keys are listed. */
export interface ListedClass {
  readonly definition: ActorDefinition
  readonly mode: ReplicationMode
}

/** Pauses between the attempts to read a page that is refused with `Overloaded`, as under a rate limit. */
const RETRY_PAUSES_MS = [50, 100, 200, 400, 800, 1000, 1000, 2000, 2000, 2000]

/**
 * Yields the keys of a class's actors in all partitions of its group. Reads one page at a time, when the caller
 * asks for its first key. The replicas need only the class's name.
 */
export async function* listKeys(
  backend: ListedGroup,
  of: ListedClass & { readonly closed: AbortSignal },
): AsyncGenerator<string, void, undefined> {
  for (let position = ListingPosition.start(backend.group.partitions); position.request !== undefined;) {
    const { request } = position
    const page = await whileOverloaded(() => requestKeys(backend, of, request), of.closed)
    if ("keys" in page) yield* page.keys
    position = positionAfter(position, page, of)
  }
}

/** Reads one page. A partition that has split beyond the request's count returns its own partitioning instead. */
export async function requestKeys(
  backend: ListedGroup,
  { definition, mode }: ListedClass,
  { partition, partitions, at }: NonNullable<ListingPosition["request"]>,
): Promise<KeyPage | Partitioning> {
  const target = { type: definition.type, key: KEYS_CALL_KEY, partition }
  await backend.readLog?.(partition)
  await checkReplicasList(backend, target, mode)
  const callee = { definition, member: KEYS_METHOD, key: KEYS_CALL_KEY }
  const reads = mode.traits.executes === "all" ? undefined : defaultReadConsistencyOf(mode)
  const page = await backend.callTo(target, mode)(callee, sliceOf(encode([at, partitions])), reads)
  return page as KeyPage | Partitioning // the query's result, or the detail of `Moved`
}

/** Throws InvalidArgument if the position cannot be from this group. */
export function positionAfter(
  position: ListingPosition,
  page: KeyPage | Partitioning,
  { definition }: ListedClass,
): ListingPosition {
  const next = "keys" in page ? position.after(page.next) : position.afterSplit(page.partitions)
  if (next !== undefined) return next
  throw new InvalidArgument(
    `the keys of ${definition.type}`,
    "the listing began with a number of partitions that the group has never had; begin it again",
  )
}

/**
 * Throws if replicas of an earlier version of Lockstep run. A state machine stores every result for a while, so
 * a replica that refused the query would differ from one that answered it. A faulty minority cannot prevent a
 * listing.
 */
async function checkReplicasList(
  backend: ListedGroup,
  { type, partition }: { readonly type: string; readonly partition: Partition },
  mode: ReplicationMode,
): Promise<void> {
  const { contracts, group } = backend
  if (contracts === undefined) return
  const needed = mode.traits.decides === "votes" ? mode.quorum : 1
  const findObstacle = (): Error | undefined => {
    const { voters, lacking, absent } = contracts.supportOf("keys", partition)
    const others = [...lacking, ...absent]
    if (lacking.length >= needed)
      return new InvalidArgument(
        `the keys of ${type}`,
        `${lacking.join(", ")} of group ${group.group} must be upgraded: that version of Lockstep cannot list keys`,
      )
    if (voters.length - others.length >= needed) return undefined
    // The earliest versions of Lockstep send no contract.
    return new Overloaded(
      `The keys of ${type} cannot be listed: ${others.join(", ")} of group ${group.group} are down, or run an earlier version of Lockstep`,
      "Nothing was sent; start or upgrade these replicas",
    )
  }
  if (findObstacle() === undefined) return
  await contracts.askAgain(partition) // they may have been started, upgraded or replaced since
  const obstacle = findObstacle()
  if (obstacle !== undefined) throw obstacle
}

async function whileOverloaded<Result>(attempt: () => Promise<Result>, closed: AbortSignal): Promise<Result> {
  for (let count = 0; ; count++) {
    if (closed.aborted) throw clientClosedError()
    try {
      return await attempt()
    } catch (cause) {
      const pauseMs = RETRY_PAUSES_MS[count]
      if (!(cause instanceof Overloaded) || pauseMs === undefined) throw cause
      await sleep(pauseMs, undefined, { signal: closed }).catch(() => undefined) // the next round throws
    }
  }
}
