import {
  type ByteReader,
  type Ownership,
  partitionOf,
  type RefusalReason,
  STATE_TREE_BUCKET_COUNT,
} from "@lockstep/core"
import { accessDenialReason, type CallerIdentityMode } from "./access.ts"
import { type ActorDefinition, builtInMethod } from "./actor-class.ts"
import { readArguments } from "./argument-bytes.ts"

// Replicas vote on the pages and the refusal details in this file. Change them only with `SEMANTICS_VERSION`.

/**
 * The built-in query that returns one {@link KeyPage} of a class in one partition. Its arguments are a cursor, which
 * is empty for the first page, and the number of partitions that the listing covers. Only a partition that has split
 * reads the second. No method of a class can be called by this name.
 */
export const KEYS_METHOD = builtInMethod("lockstep/keys", "query")

/** The actor key in a call to {@link KEYS_METHOD}. It names no actor, and does not select the partition. */
export const KEYS_CALL_KEY = "*"

export interface KeyPage {
  /** May be empty although more pages follow. */
  readonly keys: ReadonlyArray<string>
  /** The cursor of the next page, which callers do not interpret. Null after the last page. */
  readonly next: string | null
}

/**
 * Returns the keys of a class's existing actors whose rows belong to a checkpoint bucket, in any order and
 * possibly repeated. Returns undefined to end the page before this bucket.
 */
export type BucketKeys = (bucket: number) => Iterable<string> | undefined

/** A page holds at most this many keys, which fit into one result even if all have the maximum length. */
const PAGE_KEYS_MAX = 1000
const PAGE_CHARACTERS_MAX = 64 * 1024
/** Bounds the work for a page of a class that has few actors. */
const PAGE_BUCKETS_MAX = 1024

interface KeyListingRefusal {
  readonly reason: RefusalReason
  readonly detail: string
}

/** Answers a call to {@link KEYS_METHOD}. */
export function answerKeysCall(
  definition: ActorDefinition,
  call: {
    readonly args: ByteReader
    readonly client: string
    readonly callers: CallerIdentityMode | undefined
    readonly ownership?: Ownership | undefined
  },
  keysIn: BucketKeys,
): KeyPage | KeyListingRefusal {
  const denied = keyListingDenialReason(definition, call.client, call.callers)
  if (denied !== undefined) return { reason: "Forbidden", detail: denied }
  const args = readArguments(KEYS_METHOD, call.args)
  const [cursor, partitions] = Array.isArray(args) ? args : []
  const { ownership } = call
  if (ownership?.hasSplit !== true) return pageOrRefusalAt(cursor, keysIn)
  const { partition, partitioning } = ownership
  // A listing under a lower count would miss the children. One under a higher count visits those of a coming split.
  if (typeof partitions !== "number" || !(partitions > 0 && partitions % partitioning.partitions === 0))
    return { reason: "Moved", detail: ownership.movedDetail }
  const isOwn = (key: string): boolean =>
    partitionOf({ type: definition.type, key }, { ...partitioning, partitions }) === partition
  return pageOrRefusalAt(cursor, (bucket) => {
    const keys = keysIn(bucket)
    return keys && [...keys].filter(isOwn)
  })
}

function pageOrRefusalAt(cursor: unknown, keysIn: BucketKeys): KeyPage | KeyListingRefusal {
  const page = typeof cursor === "string" ? keyPageAt(cursor, keysIn) : undefined
  return page ?? { reason: "InvalidArgument", detail: "the cursor is not from a page of keys" }
}

/**
 * Returns the reason why this client may not list a class's keys, or undefined if it may. Keys are data, so
 * the client must be allowed to call every query of the class, and at least one method.
 */
export function keyListingDenialReason(
  { members }: ActorDefinition,
  client: string,
  callers: CallerIdentityMode | undefined,
): string | undefined {
  const methods = [...members.values()]
  const denied = methods.filter((method) => accessDenialReason(method, client, callers) !== undefined)
  const [cause] = denied.length === methods.length ? denied : denied.filter(({ kind }) => kind === "query")
  return (
    cause &&
    `only a caller that may call every query of a class, and at least one method, may list its keys or read its events. ${cause.target}: ${accessDenialReason(cause, client, callers)}`
  )
}

/**
 * Returns the page that starts at `cursor`, or undefined if the cursor is invalid. Keys are ordered by bucket,
 * then by code unit. A cursor is a position in that order, `<bucket>:<last key>`, so it is valid at every
 * replica and at any time.
 */
export function keyPageAt(cursor: string, keysIn: BucketKeys): KeyPage | undefined {
  const match = /^(\d{1,4}):(.*)$/s.exec(cursor === "" ? "0:" : cursor)
  const first = Number(match?.[1])
  if (match === null || first >= STATE_TREE_BUCKET_COUNT) return undefined
  const end = Math.min(STATE_TREE_BUCKET_COUNT, first + PAGE_BUCKETS_MAX)
  const keys: Array<string> = []
  let characters = 0
  for (let bucket = first; bucket < end; bucket++) {
    let last = bucket === first ? (match[2] ?? "") : ""
    const found = keysIn(bucket)
    if (found === undefined) return { keys, next: `${bucket}:${last}` }
    for (const key of [...found].toSorted()) {
      if (key <= last) continue
      if (keys.length >= PAGE_KEYS_MAX || characters >= PAGE_CHARACTERS_MAX)
        return { keys, next: `${bucket}:${last}` }
      keys.push(key)
      characters += key.length
      last = key
    }
  }
  return { keys, next: end < STATE_TREE_BUCKET_COUNT ? `${end}:` : null }
}
