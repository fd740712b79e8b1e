import { actorRowId, type KeyPage as ReplicaKeyPage } from "@lockstep/actor"
import { InvalidArgument, Overloaded, Partition, type Partitioning } from "@lockstep/core"
import { bucketOfRow, ListingPosition } from "@lockstep/replication"
import type { GroupClient } from "../client/group-client.ts"
import { type ListedClass, positionAfter, requestKeys } from "../client/key-listing.ts"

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

/** Reads one page of keys. The cursor holds no state of this client, so any client can continue it. */
export async function readKeyPage(
  client: GroupClient,
  listed: ListedClass,
  { cursor, limit = 100, prefix = "" }: KeyPageOptions,
): Promise<KeyPage> {
  const [{ type }, { mode }] = [listed.definition, listed]
  if (!Number.isInteger(limit) || limit < 1 || limit > LIMIT_MAX)
    throw new InvalidArgument(
      `the keys of ${type}`,
      `the limit must be an integer from 1 to ${LIMIT_MAX}, but is ${limit}`,
    )
  const start = await positionOf(cursor ?? "", client, listed)
  if (start === undefined)
    throw new InvalidArgument(`the keys of ${type}`, "the cursor is not from a page of keys")
  const [keys, untilMs]: [Array<string>, number] = [[], performance.now() + SEARCH_MS]
  for (let position = start; position.request !== undefined;) {
    const paused = { keys, cursor: cursorOf(position) }
    if (position !== start && performance.now() > untilMs) return paused
    let page: ReplicaKeyPage | Partitioning
    try {
      page = await requestKeys(client, listed, position.request)
    } catch (cause) {
      if (cause instanceof Overloaded && position !== start) return paused // keeps the progress under a rate limit
      throw cause
    }
    for (const key of "keys" in page ? page.keys : []) {
      if (!key.startsWith(prefix)) continue
      // One more key exists, so the page that the cursor names is not empty.
      if (keys.length === limit) return { keys, cursor: cursorOf(position) }
      keys.push(key)
      position = position.after(`${(mode.listingBucketOf ?? bucketOfRow)(actorRowId(type, key))}:${key}`) // see `keyPageAt`
    }
    position = positionAfter(position, page, listed)
  }
  return { keys }
}

function cursorOf(position: ListingPosition): string {
  return Buffer.from(position.format()).toString("base64url")
}

/** Returns undefined unless the cursor fits the group. A log that it names may belong to a cancelled split. */
async function positionOf(
  cursor: string,
  client: GroupClient,
  listed: ListedClass,
): Promise<ListingPosition | undefined> {
  if (cursor === "") return ListingPosition.start(client.group.partitions)
  const text = Buffer.from(cursor, "base64url").toString()
  // A count of 0 is outdated after any split, so partition 0 then states the group's.
  const splitCount = async (): Promise<number | undefined> => {
    const page = await requestKeys(client, listed, { partition: Partition(0), partitions: 0, at: "" })
    return "keys" in page ? undefined : page.partitions
  }
  // In a cursor of Lockstep 0.2.0 or 0.3.0, a prefix and a zero byte precede the position.
  const position = ListingPosition.parse(text.slice(text.lastIndexOf("\0") + 1))
  if (position !== undefined)
    return position.fits(client.partitions) || position.fits((await splitCount()) ?? 1) ? position : undefined
  // A cursor of Lockstep 0.1.0 does not state its count, so it ends with the first split.
  const [, partition, at = ""] = /^(\d{1,9}):(\d{1,4}:.*)?$/s.exec(text) ?? []
  const { partitions } = client.group
  if (!(Number(partition) < partitions) || (await splitCount()) !== undefined) return undefined
  return ListingPosition.start(partitions, Partition(Number(partition))).after(at)
}
