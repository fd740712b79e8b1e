import {
  type ActorContext,
  ActorTable,
  Command,
  defineActors,
  KEYS_METHOD,
  Query,
  Replicated,
} from "@lockstep/actor"
import {
  ActorError,
  bucketOf,
  ByteWriter,
  decodeOutcomes,
  encode,
  OPERATOR_SOURCE,
  sliceOf,
} from "@lockstep/core"
import {
  encodeCompactionRequest,
  encodeLogPadding,
  stateMachine,
  STATE_MACHINE_ENTRIES,
} from "@lockstep/replication"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { runs } from "../../../../core/test/runs.ts"
import { Checkpointer } from "../../../src/modes/state-machine/checkpoint.ts"
import { Tallies } from "./tallies.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Tally", version: 1, mode, onError: "rollback" })
class Tally {
  total = 0

  @Command()
  add(amount: number): number {
    if (amount < 0) throw new ActorError("Negative")
    return (this.total += amount)
  }

  @Command()
  close(context: ActorContext): void {
    context.delete()
  }

  @Query()
  read(): number {
    return this.total
  }
}

/** A table with the checkpoints of a replica. The test decides when rows are taken and written. */
class Table {
  readonly actors = new ActorTable({ definitions: defineActors([Tally]), determinism: "guarded" })
  readonly disk: Map<string, Uint8Array>
  readonly #checkpointer: Checkpointer
  readonly #changes
  readonly #unwritten: Array<ReturnType<Checkpointer["take"]>> = []
  #marked: number | undefined

  constructor(kind: "evicting" | "resident" | "sharded") {
    const disk = (this.disk = new Map())
    const checkpointer = new Checkpointer(kind === "sharded" ? { data: 2, parity: 1 } : undefined)
    const shelf = { read: (id: string) => disk.get(id), rows: () => disk }
    this.#checkpointer = checkpointer
    this.#changes =
      kind === "evicting"
        ? this.actors.trackChanges({ rowSource: checkpointer.actorsOn(shelf), bytesMax: 0 }, shelf)
        : this.actors.trackChanges(undefined, checkpointer.shardedRows)
  }

  call(member: string, key: string, args: unknown, nowMs: number): unknown {
    const [target, writer] = [this.actors.find("Tally", member), new ByteWriter()]
    if (typeof target === "string") throw new Error(target)
    const position = { log: "log", seq: 1, index: 0, nowMs, caller: "c_1", session: 1, number: 0 }
    this.actors.execute(writer, target, { key, ...sliceOf(encode(args)) }, position)
    return decodeOutcomes(writer.take(), 1)[0]
  }

  mark(seq: number, nowMs: number): void {
    this.take(Infinity)
    this.actors.removeExpiredTombstones(nowMs)
    this.#changes.mark((this.#marked = seq))
  }

  take(count: number): void {
    if (this.#marked === undefined) return
    this.#checkpointer.gather({ actors: this.#changes.take(count) })
    if (this.#changes.owed > 0) return
    this.#unwritten.push(this.#checkpointer.take({ ...HEADER, seq: this.#marked }, 0))
    this.#marked = undefined
  }

  write(count: number): void {
    for (const { seq, rows } of this.#unwritten.splice(0, count)) {
      for (const [id, bytes] of rows)
        if (bytes === undefined) this.disk.delete(id)
        else this.disk.set(id, bytes)
      this.actors.evictCheckpointed(seq)
    }
  }
}

const HEADER = {
  chain: "0".repeat(64),
  chainBefore: "0".repeat(64),
  timeNs: 0n,
  since: 0,
  roster: { epoch: 0, voters: ["r0"], standbys: [] },
  schema: { number: 0, versions: new Map() },
} as unknown as Parameters<Checkpointer["take"]>[0]
/** These keys are all on the page that starts at `CURSOR`, which keeps the test fast. */
const [CURSOR, KEYS] = [
  "4080:",
  Array.from({ length: 2000 }, (_, i) => `k${i}`)
    .filter((key) => bucketOf(`actor\0Tally\0${key}`) >= 4080)
    .slice(0, 3),
]

describe("replicas that differ in eviction and checkpoint progress", () => {
  const step = fc.record({
    does: fc.constantFrom(
      "add",
      "add",
      "fail",
      "close",
      "close",
      "read",
      "mark",
      "mark",
      "take",
      "write",
      "wait",
    ),
    key: fc.constantFrom(...KEYS),
    idempotencyKey: fc.constantFrom(undefined, undefined, "a", "b"),
  })

  it("agree on results, keys, size, digest and stored rows while actors come and go", async () => {
    await fc.assert(
      fc.property(fc.array(step, { minLength: 20, maxLength: 40 }), (steps) => {
        const tables = [
          new Table("resident"),
          new Table("evicting"),
          new Table("evicting"),
          new Table("sharded"),
        ]
        const [resident, eager, slow, sharded] = tables as [Table, Table, Table, Table]
        let nowMs = 0
        for (const [index, { does, key, idempotencyKey }] of steps.entries()) {
          const args = { add: [1], fail: [-1] }[does as string] ?? []
          const sent = idempotencyKey === undefined ? args : { args, key: idempotencyKey }
          const seen = tables.map((table) => {
            if (does === "mark") table.mark(index + 1, nowMs)
            const isCall = ["add", "fail", "close", "read"].includes(does)
            return isCall ? table.call(does === "fail" ? "add" : does, key, sent, nowMs) : undefined
          })
          if (does === "wait") nowMs += 15 * 3_600_000
          if (does === "take") for (const table of [slow, sharded]) table.take(1)
          if (does === "write") for (const table of [slow, sharded]) table.write(1)
          eager.take(Infinity)
          eager.write(Infinity)
          const views = tables.map((table, i) => {
            const page = table.call(KEYS_METHOD.name, "*", [CURSOR], nowMs) as {
              value: { keys: Array<string> }
            }
            return JSON.stringify([
              seen[i],
              page,
              table.actors.size - page.value.keys.length,
              table.actors.digest(),
            ])
          })
          expect(new Set(views).size).toBe(1)
          expect(JSON.parse(views[0] ?? "")[2]).toBe(0)
        }
        for (const table of tables) {
          table.mark(100, nowMs)
          table.take(Infinity)
          table.write(Infinity)
        }
        expect([eager.disk, slow.disk]).toEqual([resident.disk, resident.disk])
        expect(eager.actors.resident).toBe(0)
      }),
      { numRuns: runs(40) },
    )
  })
})

describe("a compaction request", () => {
  it("drops earlier results at every replica, and a repeated batch is not executed again", () => {
    const group = new Tallies(mode, Tally)
    const [early, late] = [group.add(1), group.add(2)]
    const [first] = group.commands
    const seq = group.put(encodeCompactionRequest(first?.seq ?? 0), OPERATOR_SOURCE)
    expect(group.member(0).step({ _tag: "Compact", id: seq })).toEqual([])
    group.put(encodeLogPadding(new Uint8Array(10)), OPERATOR_SOURCE)
    group.settle()
    expect([group.holders(seq), group.replica(group.member(0).name).status.malformed]).toEqual([3, 0])
    expect(group.member(0).step({ _tag: "Compact", id: seq })).toEqual([
      { _tag: "Compacted", id: seq, position: seq },
    ])
    for (const number of [early, late]) group.inquire(group.member(0), number)
    expect([early, late].map((number) => group.answers(number).length)).toEqual([3, 4])
    group.put(group.log.entries.find((entry) => entry.seq === first?.seq)?.payload ?? Buffer.of())
    const next = group.add(4)
    group.settle()
    expect(group.answers(next)).toEqual(["r0: 7", "r1: 7", "r2: 7"])
  })

  it("has pinned bytes, and counts only if the operator wrote it", () => {
    const [request, padding] = [encodeCompactionRequest(300), encodeLogPadding(Uint8Array.of(7))]
    expect([request.toString("hex"), padding.toString("hex")]).toMatchInlineSnapshot(`
      [
        "4c0bad02",
        "4c0b0007",
      ]
    `)
    const read = (payload: Uint8Array, source: string) => STATE_MACHINE_ENTRIES.read({ payload, source })
    expect(read(request, OPERATOR_SOURCE)).toMatchObject({ _tag: "Compaction", resultsUpTo: 300 })
    expect(read(request, "replica.r0")).toBeUndefined()
    expect(read(padding, OPERATOR_SOURCE)).toMatchObject({ _tag: "Compaction", resultsUpTo: undefined })
  })
})
