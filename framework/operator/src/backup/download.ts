import { bucketDigest, EMPTY_BUCKET, type Digest, Malformed } from "@lockstep/core"
import type { Connection, LogRef } from "@lockstep/nats"
import {
  type BucketRows,
  CheckpointShards,
  decodeBucket,
  encodeBucket,
  type ReplicationMode,
} from "@lockstep/replication"
import {
  codingOf,
  type OfferedCheckpoint,
  restoreRulesOf,
  SnapshotFailed,
  type SnapshotRecord,
} from "@lockstep/runtime"
import { type CheckpointManifest, CheckpointSource } from "./checkpoint-source.ts"

/** A checkpoint, and a replica that should have it. */
export type HeldCheckpoint = OfferedCheckpoint & { readonly replica: string }

/** One partition of a group, as an operator reads it. */
export interface PartitionAccess {
  readonly connection: Connection
  readonly log: LogRef
  readonly mode: ReplicationMode
}

/**
 * Downloads a partition's state, one bucket at a time, and verifies it against the checkpoints' digests. In a
 * mode that merges, the result combines all of `held`. Otherwise `held` lists the holders of one checkpoint,
 * and a holder that fails or lies is passed over. Throws SnapshotFailed.
 */
export async function* downloadSnapshot(
  access: PartitionAccess,
  held: ReadonlyArray<HeldCheckpoint>,
): AsyncGenerator<SnapshotRecord> {
  const { connection, log, mode } = access
  if (held.length === 0)
    return yield { _tag: "Partition", partition: log.partition, header: new Uint8Array() }
  const sources = held.map((from) => new CheckpointSource(connection, log, from))
  try {
    yield* restoreRulesOf(mode).merge === undefined
      ? downloadAny(access, sources)
      : downloadAll(access, sources)
  } finally {
    for (const source of sources) source[Symbol.dispose]()
  }
}

/** Returns the verified header of a replica's checkpoint, or undefined if the replica does not send it. */
export async function readHeldHeader(
  { connection, log, mode }: PartitionAccess,
  held: HeldCheckpoint,
): Promise<Uint8Array | undefined> {
  using source = new CheckpointSource(connection, log, held)
  return (await source.manifest(restoreRulesOf(mode)))?.header
}

async function* downloadAny(
  { log, mode }: PartitionAccess,
  sources: ReadonlyArray<CheckpointSource>,
): AsyncGenerator<SnapshotRecord> {
  const replies = sources.map(async (source) => {
    const manifest = await source.manifest(restoreRulesOf(mode))
    if (manifest === undefined) throw failure([source])
    return { manifest, source }
  })
  const { manifest, source: fastest } = await Promise.any(replies).catch(() =>
    Promise.reject(failure(sources)),
  )
  yield { _tag: "Partition", partition: log.partition, header: manifest.header }
  const ordered = [fastest, ...sources.filter((source) => source !== fastest)]
  const coding = codingOf(mode)
  const code = coding && new CheckpointShards(coding)
  // One request at a time per source: a source's manifest must arrive before its pieces are requested.
  const ready = (source: CheckpointSource): Promise<unknown> =>
    Promise.allSettled([replies[sources.indexOf(source)]])
  const wanted = [...manifest.buckets.keys()].filter((index) => manifest.buckets[index] !== EMPTY_BUCKET)
  for (let index = wanted[0]; index !== undefined; wanted.shift(), index = wanted[0]) {
    const digest = manifest.buckets[index] ?? EMPTY_BUCKET
    const shards: Array<Uint8Array> = []
    let rows: BucketRows | undefined
    for (const source of ordered) {
      await ready(source)
      if (code === undefined) rows = await readVerified(source, wanted, digest)
      else {
        shards.push((await source.bucket(wanted)) ?? new Uint8Array())
        rows = code.restoreBucket(index, digest, shards)
      }
      if (rows !== undefined) break
    }
    if (rows === undefined) throw failure(sources)
    yield { _tag: "Bucket", index, bytes: encodeBucket(rows) }
  }
}

async function* downloadAll(
  { log, mode }: PartitionAccess,
  sources: ReadonlyArray<CheckpointSource>,
): AsyncGenerator<SnapshotRecord> {
  const rules = restoreRulesOf(mode)
  const manifests = await Promise.all(
    sources.map(async (source) => (await source.manifest(rules)) ?? Promise.reject(failure([source]))),
  )
  const merge = rules.merge?.(manifests.map(({ header }) => header))
  if (merge === undefined) return
  yield { _tag: "Partition", partition: log.partition, header: merge.header }
  const wanted = manifests.map((_, at) => distinctBucketsOf(manifests, at))
  for (const index of manifests[0]?.buckets.keys() ?? []) {
    const found = new Map<Digest | undefined, BucketRows>()
    for (const [at, source] of sources.entries()) {
      const [own = [], digest = EMPTY_BUCKET] = [wanted[at], manifests[at]?.buckets[index]]
      if (own[0] !== index) continue
      found.set(
        digest,
        (await readVerified(source, own, digest)) ?? (await Promise.reject(failure([source]))),
      )
      own.shift()
    }
    if (found.size === 0) continue
    const rows = merge.bucket(manifests.map(({ buckets }) => found.get(buckets[index]) ?? new Map()))
    yield { _tag: "Bucket", index, bytes: encodeBucket(rows) }
  }
}

/** Returns the non-empty buckets of `manifests[at]` that no earlier manifest has with the same rows. */
function distinctBucketsOf(manifests: ReadonlyArray<CheckpointManifest>, at: number): Array<number> {
  return (manifests[at]?.buckets ?? []).flatMap((digest, index) =>
    digest !== EMPTY_BUCKET && manifests.findIndex(({ buckets }) => buckets[index] === digest) === at
      ? index
      : [],
  )
}

async function readVerified(
  source: CheckpointSource,
  wanted: ReadonlyArray<number>,
  digest: Digest,
): Promise<BucketRows | undefined> {
  const bytes = await source.bucket(wanted)
  try {
    const rows = bytes && decodeBucket(bytes, wanted[0] ?? 0)
    if (rows !== undefined && bucketDigest(rows) === digest) return rows
  } catch (cause) {
    if (!(cause instanceof Malformed)) throw cause
  }
  source.abandon()
  return undefined
}

function failure(sources: ReadonlyArray<CheckpointSource>): SnapshotFailed {
  const names = sources.map(({ replica }) => replica).join(", ")
  return new SnapshotFailed(`no intact copy of the checkpoint arrived from ${names}`)
}
