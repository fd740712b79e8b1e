import { createHash } from "node:crypto"
import { type GroupName, Partition } from "@lockstep/core"
import {
  appendToSeed,
  type Connection,
  describeGroup,
  type LogOrigin,
  originFromMetadata,
  purgeSeeds,
  readSeedStart,
  readStreamInfo,
  streamName,
} from "@lockstep/nats"
import type { ReplicationMode } from "@lockstep/replication"
import { ask, encodeFrame, OFFER, restoreRulesOf, type SnapshotRecord } from "@lockstep/runtime"

const BATCH_BYTES = 512 * 1024
const OFFER_TIMEOUT_MS = 2000

/** Stores one partition's snapshot in the group's seed stream, which must exist. */
export class SeedWriter {
  readonly #connection: Connection
  readonly #group: GroupName
  readonly #mode: ReplicationMode
  readonly #hash = createHash("sha256")
  #header: Uint8Array = new Uint8Array()
  #frames: Array<Buffer> = []
  #bytes = 0
  #range: { readonly first: number; readonly last: number } | undefined

  constructor(connection: Connection, group: GroupName, mode: ReplicationMode) {
    this.#connection = connection
    this.#group = group
    this.#mode = mode
  }

  async add(record: SnapshotRecord): Promise<void> {
    if (record._tag === "Partition") this.#header = Buffer.from(record.header)
    if (this.#header.length === 0) return
    const frame = encodeFrame(record)
    this.#hash.update(frame)
    this.#frames.push(frame)
    this.#bytes += frame.length
    if (this.#bytes >= BATCH_BYTES) await this.#flush()
  }

  /** Stores the rest, and returns what the partition's new log must record. */
  async end(): Promise<Omit<LogOrigin, "source">> {
    await this.#flush()
    if (this.#range === undefined) return {}
    const seed = { ...this.#range, digest: this.#hash.digest("hex") }
    if (!this.#mode.uses.includes("log")) return { seed }
    // Session ids are positions, so they continue. A log that starts after 1 also looks truncated, so a replica
    // without the seed fetches a checkpoint instead of starting from nothing.
    return { seed, firstSeq: Math.max(1, restoreRulesOf(this.#mode).read(this.#header).position) + 1 }
  }

  async #flush(): Promise<void> {
    const bytes = Buffer.concat(this.#frames)
    this.#frames = []
    this.#bytes = 0
    for (const seq of await appendToSeed(this.#connection, this.#group, bytes)) {
      if (seq !== (this.#range?.last ?? seq - 1) + 1)
        throw new Error(`another process is restoring group ${this.#group} at the same time`)
      this.#range = { first: this.#range?.first ?? seq, last: seq }
    }
  }
}

/**
 * Removes a restored group's seeds from the servers, once every voter has a checkpoint of each restored log.
 * Does nothing before that, or if there are none. Rejects like `describeGroup`.
 */
export async function releaseSeeds(connection: Connection, group: GroupName): Promise<void> {
  if ((await readSeedStart(connection, group)) === undefined) return
  const { rosters, logIds } = await describeGroup(connection, group)
  const logs = await Promise.all(
    logIds.map((_, index) => readStreamInfo(connection, streamName(group, Partition(index)))),
  )
  const seeded = logs.map((log) => originFromMetadata(log?.config.metadata)?.seed !== undefined)
  const replicas = [...new Set(rosters.flatMap(({ voters }) => voters))]
  const offers = await ask(
    OFFER,
    { connection, group },
    { _tag: "Inspect" },
    { replicas, timeoutMs: OFFER_TIMEOUT_MS },
  )
  const isStored = (partition: number, voter: string): boolean => {
    const { logId, durable } = offers.get(voter) ?? {}
    return logId === logIds[0] && (!seeded[partition] || (durable?.[partition] ?? 0) > 0)
  }
  if (rosters.every(({ voters }, partition) => voters.every((voter) => isStored(partition, voter))))
    await purgeSeeds(connection, group)
}
