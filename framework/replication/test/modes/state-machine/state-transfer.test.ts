import {
  bucketDigest,
  EMPTY_BUCKET,
  bucketOf,
  STATE_TREE_BUCKET_COUNT,
  type Digest,
  digest,
  Epoch,
  type Entry,
  ReplicaId,
  rootDigestOf,
  CORE_ENTRIES,
} from "@lockstep/core"
import {
  transferRepliesTo,
  encodeCheckpointHeader,
  type CheckpointTransferSource,
  InMemoryStaging,
  type TransferReply,
  type TransferRequest,
} from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { SchemaTracker } from "../../../src/modes/state-machine/schema-tracker.ts"
import { type TransferRequestOutput, StateTransfer } from "../../../src/modes/state-machine/state-transfer.ts"

const [r0, r1, r2] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ReplicaId, ReplicaId] // three names above
const roster = { epoch: Epoch(1), voters: [r0, r1, r2], standbys: [] }
const schema = { number: 0, versions: new Map() }
const CHAIN = digest("chain")

/** One peer's checkpoints, in memory. */
class MemoryCheckpoints implements CheckpointTransferSource {
  readonly #checkpoints = new Map<number, ReadonlyMap<number, ReadonlyMap<string, Uint8Array>>>()

  add(seq: number, rows: ReadonlyMap<string, Uint8Array>): this {
    const buckets = Map.groupBy(rows, ([id]) => bucketOf(id))
    this.#checkpoints.set(seq, new Map([...buckets].map(([index, own]) => [index, new Map(own)])))
    return this
  }

  manifest(seq: number): { readonly header: Buffer; readonly buckets: ReadonlyArray<Digest> } | undefined {
    const rows = this.#checkpoints.get(seq)
    if (rows === undefined) return undefined
    const buckets = Array.from({ length: STATE_TREE_BUCKET_COUNT }, () => EMPTY_BUCKET)
    for (const [index, bucket] of rows) buckets[index] = bucketDigest(bucket)
    const header = encodeCheckpointHeader({
      seq,
      chain: CHAIN,
      chainBefore: CHAIN,
      timeNs: 1n,
      roster,
      schema,
      since: 0,
      root: rootDigestOf(buckets),
    })
    return { header, buckets }
  }

  bucket(seq: number, index: number): ReadonlyMap<string, Uint8Array> {
    return this.#checkpoints.get(seq)?.get(index) ?? new Map()
  }
}

function rowsOf(count: number, text: string): ReadonlyMap<string, Uint8Array> {
  return new Map(Array.from({ length: count }, (_, i) => [`actor\0T\0${i}`, Buffer.from(`${text} ${i}`)]))
}

/** Returns log entries with these replicas' attestations of a checkpoint. */
function attested(
  library: CheckpointTransferSource,
  seq: number,
  replicas: ReadonlyArray<ReplicaId>,
  how?: "not durable",
): ReadonlyArray<Entry> {
  const state = digest(library.manifest(seq)?.header ?? "")
  return replicas.map((replica, i) => ({
    seq: seq + 1 + i,
    timeNs: 1n,
    source: `replica.${replica}`,
    payload: CORE_ENTRIES.encode("Attestation", {
      replica,
      epoch: Epoch(1),
      seq,
      chain: CHAIN,
      state,
      durable: how === undefined,
    }),
  }))
}

/** A fetching replica and its peers. `distort` alters the peers' replies. */
class Fetching {
  readonly transfer = new StateTransfer({
    from: 1,
    replica: r2,
    roster,
    build: new SchemaTracker(new Map()),
    holding: { votes: 2, holders: 2, coding: undefined },
    staged: [],
  })
  readonly stage = new InMemoryStaging()
  readonly asked: Array<TransferRequest & { readonly to: ReplicaId }> = []
  readonly #peers: ReadonlyMap<ReplicaId, CheckpointTransferSource>
  readonly #distort: (from: ReplicaId, answer: TransferReply) => ReadonlyArray<TransferReply>

  constructor(
    peers: ReadonlyMap<ReplicaId, CheckpointTransferSource>,
    distort: (from: ReplicaId, answer: TransferReply) => ReadonlyArray<TransferReply> = (_, answer) => [
      answer,
    ],
  ) {
    this.#peers = peers
    this.#distort = distort
  }

  /** Ticks until the checkpoint is complete, at most `ticks` times. */
  run(ticks: number): ReadonlyMap<string, Uint8Array> | undefined {
    for (let left = ticks; left > 0 && this.transfer.complete === undefined; left--)
      this.#ask(this.transfer.tick())
    const complete = this.transfer.complete
    return complete && this.stage.take(complete)
  }

  #ask(asks: ReadonlyArray<TransferRequestOutput>): void {
    const queue = [...asks]
    for (let next = queue.shift(); next !== undefined; next = queue.shift()) {
      this.asked.push({ ...next.request, to: next.to })
      const library = this.#peers.get(next.to)
      for (const right of library === undefined ? [] : transferRepliesTo(library, next.request))
        for (const answer of this.#distort(next.to, right)) {
          const { staged, asks: more } = this.transfer.handleReply(next.to, answer)
          if (staged !== undefined) this.stage.add(staged)
          queue.push(...more)
        }
    }
  }
}

describe("a replica that fetches a checkpoint", () => {
  const rows = rowsOf(500, "row")
  const library = new MemoryCheckpoints().add(7, rows)

  it("gets all rows from a peer, once f+1 replicas attest the checkpoint", () => {
    const fetching = new Fetching(new Map([[r0, library]]))
    fetching.transfer.read(attested(library, 7, [r0]))
    expect(fetching.run(10)).toBeUndefined()
    expect(fetching.asked).toEqual([])
    fetching.transfer.read(attested(library, 7, [r1]))
    expect(fetching.run(10)).toEqual(rows)
  })

  it("reports after a delay that the log offers no checkpoint, and clears the report once it does", () => {
    const fetching = new Fetching(new Map([[r0, library]]))
    fetching.run(19)
    expect(fetching.transfer.waitReason).toBeUndefined()
    fetching.run(1)
    expect(fetching.transfer.waitReason).toMatch(
      /^this replica cannot catch up: .* before entry 1, but those entries were deleted, and no other replica/,
    )
    fetching.transfer.read(attested(library, 7, [r0, r1]))
    expect(fetching.run(10)).toEqual(rows)
    expect(fetching.transfer.waitReason).toBeUndefined()
  })

  it("also reports that the attesters of a checkpoint no longer have it", () => {
    const fetching = new Fetching(new Map([[r0, new MemoryCheckpoints()]]))
    fetching.transfer.read(attested(library, 7, [r0, r1]))
    fetching.run(20)
    expect(fetching.transfer.waitReason).toContain("volumes are mounted")
  })

  it("gets a row larger than a message in pieces, and resumes after a partial reply", () => {
    const large = new Map([...rows, ["actor\0T\0large", Buffer.alloc(9_000_000, "x")]])
    const holder = new MemoryCheckpoints().add(7, large)
    let pieces = 0
    const fetching = new Fetching(new Map([[r0, holder]]), (_, answer) => {
      if (answer._tag === "Piece" && answer.parts > 1) pieces++
      return [answer]
    })
    fetching.transfer.read(attested(holder, 7, [r0, r1]))
    // Compare digests instead of every byte.
    expect(bucketDigest(fetching.run(10) ?? new Map())).toBe(bucketDigest(large))
    expect(pieces).toBe(Math.ceil(9_000_000 / (256 * 1024)))
  })

  it("falls back to an earlier certified checkpoint if a takeover has discarded the latest", () => {
    const discarded = new MemoryCheckpoints().add(12, rowsOf(5, "later"))
    const fetching = new Fetching(new Map([r0, r1].map((peer) => [peer, library])))
    fetching.transfer.read([...attested(library, 7, [r0, r1]), ...attested(discarded, 12, [r0, r1])])
    expect(fetching.run(10)).toBeUndefined()
    fetching.run(20)
    expect(fetching.transfer.complete?.seq).toBe(7)
  })

  it("waits for a tick once every peer has sent wrong data", () => {
    const peers = new Map([r0, r1].map((peer) => [peer, library]))
    const fetching: Fetching = new Fetching(peers, (_, answer) => {
      if (fetching.asked.length > 100) return []
      return [answer._tag === "Piece" ? { ...answer, bytes: Buffer.from([0xff]) } : answer]
    })
    fetching.transfer.read(attested(library, 7, [r0, r1]))
    expect(fetching.run(1)).toBeUndefined()
    expect(fetching.asked.length).toBeLessThan(10)
  })

  it("tries another peer if one is missing the checkpoint, is silent, or sends wrong data", () => {
    const forged = new MemoryCheckpoints().add(7, rowsOf(500, "forged"))
    const damaging = (from: ReplicaId, answer: TransferReply): ReadonlyArray<TransferReply> =>
      from === r0 && answer._tag === "Piece"
        ? [{ ...answer, bytes: Buffer.from(answer.bytes).fill(1) }]
        : [answer]
    const garbage = (from: ReplicaId, answer: TransferReply): ReadonlyArray<TransferReply> =>
      from === r0 && answer._tag === "Piece" ? [{ ...answer, bytes: Buffer.from([0xff]) }] : [answer]
    const silent = (from: ReplicaId, answer: TransferReply): ReadonlyArray<TransferReply> =>
      from === r0 && answer._tag === "Piece" ? [] : [answer]
    for (const [peer, distort] of [
      [new MemoryCheckpoints(), undefined],
      [forged, undefined],
      [library, damaging],
      [library, garbage],
      [library, silent],
    ] as const) {
      const peers = new Map<ReplicaId, CheckpointTransferSource>([
        [r0, peer],
        [r1, library],
      ])
      const fetching = new Fetching(peers, distort)
      fetching.transfer.read(attested(library, 7, [r0, r1]))
      expect(fetching.run(20)).toEqual(rows)
    }
  })

  it("reuses fetched buckets when it switches to a newer checkpoint", () => {
    const changed = new Map([...rows, ["actor\0T\0new", Buffer.from("new")]])
    const both = new MemoryCheckpoints().add(7, rows).add(9, changed)
    let dropped = 0
    const fetching = new Fetching(new Map([[r0, both]]), (_, answer) =>
      answer._tag === "Piece" && answer.seq === 7 && ++dropped > 400 ? [] : [answer],
    )
    fetching.transfer.read(attested(both, 7, [r0, r1]))
    expect(fetching.run(3)).toBeUndefined()
    fetching.transfer.read(attested(both, 9, [r0, r1]))
    expect(fetching.run(40)).toEqual(changed)
    const second = fetching.asked.filter((asked) => asked._tag === "Pieces" && asked.seq === 9)
    const wanted = second.flatMap((asked) => (asked._tag === "Pieces" ? asked.wanted : []))
    expect(new Set(wanted.map(({ index }) => index)).size).toBeLessThan(200)
  })

  it("skips a checkpoint if the log no longer has the entries after it", () => {
    const fetching = new Fetching(new Map([[r0, library]]))
    fetching.transfer.read(attested(library, 7, [r0, r1]))
    fetching.transfer.attached(20, roster, undefined)
    expect(fetching.run(20)).toBeUndefined()
    // A later attested checkpoint is used even though too few replicas have persisted it yet.
    const later = new MemoryCheckpoints().add(25, rows)
    const again = new Fetching(new Map([[r0, later]]))
    again.transfer.attached(20, roster, undefined)
    again.transfer.read(attested(library, 7, [r0, r1]))
    again.transfer.read(attested(later, 25, [r0, r1], "not durable"))
    expect(again.run(20)).toEqual(rows)
  })

  it.each([
    ["counts up to the entry of the roster change", 2, 10, true],
    ["does not count from that entry on", 2, 9, false],
    ["does not count if the position of the change is unknown", 2, undefined, false],
    ["does not count if the change was truncated, as the log may start under other voters", 2, 6, false],
    ["does not count if another roster came in between", 3, 10, false],
  ])("starts with the copied roster; the known previous roster %s", (_, epoch, since, counts) => {
    const fetching = new Fetching(new Map([[r0, library]]))
    const next = { epoch: Epoch(epoch), voters: [r2], standbys: [r0] }
    fetching.transfer.attached(7, next, since)
    fetching.transfer.read(attested(library, 7, [r0, r1])) // the second attestation is entry 9
    expect(fetching.run(20)).toEqual(counts ? rows : undefined)
  })
})
