import { type BucketKeys, keyListingDenialReason, keyPageAt, KEYS_METHOD } from "@lockstep/actor"
import { decode, STATE_TREE_BUCKET_COUNT, unlessMalformed } from "@lockstep/core"
import type { ReplicaOptions } from "../protocol/mode.ts"
import type { PreparedBatch } from "./prepared-batch.ts"

/** Limits of the scan for one page. The rows of deleted actors count too, because they must be read. */
const SCAN_ROWS_MAX = 1000
const SCAN_CHARACTERS_MAX = 64 * 1024
const SCAN_BUCKETS_MAX = 1024

/** A call for one page of a class's keys, which starts in the bucket `from`. */
export interface KeyScanStart {
  readonly type: string
  readonly from: number
}

/**
 * The keys that a replica has collected for the `client.keys` calls of one batch, in the modes that keep rows
 * for deleted actors. The executor builds the pages from them.
 */
export class ListedKeys {
  readonly scans: ReadonlyArray<KeyScanStart>
  readonly #types = new Map<string, Map<number, ReadonlyArray<string>>>()

  private constructor(scans: ReadonlyArray<KeyScanStart>) {
    this.scans = scans
  }

  /** Returns undefined if the batch lists no keys. A call that the executor will refuse gets no scan. */
  static of(
    { batch, actors, commands }: PreparedBatch,
    { definitions, callers }: ReplicaOptions,
  ): ListedKeys | undefined {
    if (!batch.methods.some(isKeysMethod)) return undefined
    const scans = commands.filter(isKeysMethod).flatMap(({ actor, args }) => {
      const [definition, from] = [definitions.get(actors[actor]?.type ?? ""), firstBucketOf(args)]
      if (definition === undefined || from === undefined) return []
      return keyListingDenialReason(definition, batch.client, callers) ? [] : { type: definition.type, from }
    })
    return new ListedKeys(scans)
  }

  /** Records all keys of a class in one bucket. */
  set(type: string, bucket: number, keys: ReadonlyArray<string>): void {
    const buckets = this.#types.get(type) ?? new Map<number, ReadonlyArray<string>>()
    this.#types.set(type, buckets.set(bucket, keys))
  }

  readonly keysOf =
    (type: string): BucketKeys =>
    (bucket) =>
      this.#types.get(type)?.get(bucket)
}

/**
 * Visits as many buckets as one page needs, starting at `from`. `visit` returns the keys of the rows that it has
 * read. Returns the first bucket that was not visited.
 */
export function scanBuckets(from: number, visit: (bucket: number) => ReadonlyArray<string>): number {
  const end = Math.min(STATE_TREE_BUCKET_COUNT, from + SCAN_BUCKETS_MAX)
  let [bucket, rows, characters] = [from, 0, 0]
  while (bucket < end && rows < SCAN_ROWS_MAX && characters < SCAN_CHARACTERS_MAX)
    for (const key of visit(bucket++)) {
      rows++
      characters += key.length
    }
  return bucket
}

function isKeysMethod({ member }: { readonly member: string }): boolean {
  return member === KEYS_METHOD.name
}

function firstBucketOf(args: Buffer): number | undefined {
  let first: number | undefined
  unlessMalformed(() => {
    const sent = decode(args)
    if (Array.isArray(sent) && typeof sent[0] === "string")
      keyPageAt(sent[0], (bucket) => void (first = bucket))
  })
  return first
}
