import {
  type ActorDefinition,
  actorRowId,
  type KeyPage as ReplicaKeyPage,
  KEYS_CALL_KEY,
  KEYS_METHOD,
} from "@lockstep/actor"
import { encode, InvalidArgument, Overloaded, Partition, sliceOf } from "@lockstep/core"
import { bucketOfRow, type ReplicationMode } from "@lockstep/replication"
import type { GroupClient } from "../client/group-client.ts"
import { checkReplicasList } from "../client/key-listing.ts"
import { defaultReadConsistencyOf } from "../classes/hosting.ts"

/** Options for {@link DynamicClient.keys}. */
export interface KeyPageOptions {
  /** The `cursor` of the previous page. Default: the listing begins. */
  readonly cursor?: string | undefined
  /** The greatest number of keys in the page, from 1 to 1,000. Default: 100. */
  readonly limit?: number | undefined
  /** Lists only the keys that start with this text. The client filters, so it still reads every key. */
  readonly prefix?: string | undefined
}

/** One page of a class's keys. */
export interface KeyPage {
  /** The keys, unsorted. */
  readonly keys: ReadonlyArray<string>
  /** Continues the listing. Absent on the last page. A page with a cursor may have fewer keys than the limit. */
  readonly cursor?: string
}

const LIMIT_MAX = 1000
/** A search for a rare prefix returns after this time, with a cursor. */
const SEARCH_MS = 2000

/** A place in a listing. `at` is a cursor of the replicas, which is empty at the start of a partition. */
interface Position {
  readonly partition: number
  readonly at: string
}

/** Reads one page of keys. The cursor holds no state of this client, so any client can continue it. */
export async function readKeyPage(
  client: GroupClient,
  { definition, mode }: { readonly definition: ActorDefinition; readonly mode: ReplicationMode },
  { cursor, limit = 100, prefix = "" }: KeyPageOptions,
): Promise<KeyPage> {
  const [{ type }, { partitions }] = [definition, client.group]
  if (!Number.isInteger(limit) || limit < 1 || limit > LIMIT_MAX)
    throw new InvalidArgument(
      `the keys of ${type}`,
      `the limit must be an integer from 1 to ${LIMIT_MAX}, but is ${limit}`,
    )
  const start = decodeCursor(cursor ?? "")
  if (start === undefined || start.partition >= partitions)
    throw new InvalidArgument(`the keys of ${type}`, "the cursor is not from a page of keys")
  const callee = { definition, member: KEYS_METHOD, key: KEYS_CALL_KEY }
  const reads = mode.traits.executes === "all" ? undefined : defaultReadConsistencyOf(mode)
  const [keys, untilMs]: [Array<string>, number] = [[], performance.now() + SEARCH_MS]
  for (let position = start; position.partition < partitions;) {
    const { partition, at } = position
    const paused = { keys, cursor: encodeCursor(position) }
    if (position !== start && performance.now() > untilMs) return paused
    let page: ReplicaKeyPage
    try {
      await checkReplicasList(client, { type, partition: Partition(partition) }, mode)
      page = (await client
        .partitionClientOf(mode, Partition(partition))
        .invoke(callee, sliceOf(encode([at])), reads)) as ReplicaKeyPage // the query's result
    } catch (cause) {
      if (cause instanceof Overloaded && position !== start) return paused // keeps the progress under a rate limit
      throw cause
    }
    for (const key of page.keys) {
      if (!key.startsWith(prefix)) continue
      // One more key exists, so the page that the cursor names is not empty.
      if (keys.length === limit) return { keys, cursor: encodeCursor(position) }
      keys.push(key)
      position = { partition, at: `${(mode.listingBucketOf ?? bucketOfRow)(actorRowId(type, key))}:${key}` } // see `keyPageAt`
    }
    position = page.next === null ? { partition: partition + 1, at: "" } : { partition, at: page.next }
  }
  return { keys }
}

function encodeCursor({ partition, at }: Position): string {
  return Buffer.from(`${partition}:${at}`).toString("base64url")
}

function decodeCursor(cursor: string): Position | undefined {
  if (cursor === "") return { partition: 0, at: "" }
  const [, partition, at = ""] =
    /^(\d{1,9}):(\d{1,4}:.*)?$/s.exec(Buffer.from(cursor, "base64url").toString()) ?? []
  return partition === undefined ? undefined : { partition: Number(partition), at }
}
