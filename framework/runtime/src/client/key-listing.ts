import { setTimeout as sleep } from "node:timers/promises"
import { type ActorDefinition, type KeyPage, KEYS_CALL_KEY, KEYS_METHOD } from "@lockstep/actor"
import { clientClosedError, encode, InvalidArgument, Overloaded, Partition, sliceOf } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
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
  readonly contracts?: Pick<ReplicaContractPoller, "supportOf" | "askAgain">
}

/** Pauses between the attempts to read a page that is refused with `Overloaded`, as under a rate limit. */
const RETRY_PAUSES_MS = [50, 100, 200, 400, 800, 1000, 1000, 2000, 2000, 2000]

/**
 * Yields the keys of a class's actors in all partitions of its group. Reads one page at a time, when the caller
 * asks for its first key. The replicas need only the class's name.
 */
export async function* listKeys(
  backend: ListedGroup,
  of: { readonly definition: ActorDefinition; readonly mode: ReplicationMode; readonly closed: AbortSignal },
): AsyncGenerator<string, void, undefined> {
  const { definition, mode, closed } = of
  const { type } = definition
  const callee = { definition, member: KEYS_METHOD, key: KEYS_CALL_KEY }
  const reads = mode.traits.executes === "all" ? undefined : defaultReadConsistencyOf(mode)
  for (let index = 0; index < backend.group.partitions; index++) {
    const target = { type, key: KEYS_CALL_KEY, partition: Partition(index) }
    await whileOverloaded(() => checkReplicasList(backend, target, mode), closed)
    const send = backend.callTo(target, mode)
    for (let cursor: string | null = ""; cursor !== null;) {
      const args = sliceOf(encode([cursor]))
      const page = (await whileOverloaded(() => send(callee, args, reads), closed)) as KeyPage // the query's result
      yield* page.keys
      cursor = page.next
    }
  }
}

/**
 * Throws if replicas of an earlier version of Lockstep run. A state machine stores every result for a while, so
 * a replica that refused the query would differ from one that answered it. A faulty minority cannot prevent a
 * listing.
 */
export async function checkReplicasList(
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

async function whileOverloaded(attempt: () => Promise<unknown>, closed: AbortSignal): Promise<unknown> {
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
