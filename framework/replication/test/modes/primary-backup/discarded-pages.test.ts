import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { encode, sliceOf, Table } from "@lockstep/core"
import { decodeRecord } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { Call, value } from "../../harness/call.ts"
import { type Group, LinkedGroups, SYNCHRONOUS } from "./linked-groups.ts"

/** Each entry takes a page of its own. */
const PAGES = 3000

@Replicated({ name: "Archive", version: 1, mode: SYNCHRONOUS, group: "near" })
class Archive {
  lines = new Table<number, string>()

  @Command()
  add(text: string): void {
    for (let i = 0; i < PAGES; i++) this.lines.set(i, text.padEnd(2100))
  }

  @Command()
  empty(): void {
    this.lines.clear()
  }

  @Command()
  forget(context: ActorContext): void {
    context.delete()
  }

  @Command()
  receipt(): string {
    return "private".padEnd(2100)
  }

  @Query()
  count(text: string): number {
    return this.lines.range().reduce((sum, [, line]) => sum + Number(line.startsWith(text)), 0)
  }
}

/** Returns the greatest number of rows that a record in the primary's journal deletes. */
function largestDeletion(group: Group): number {
  const records = group.node(group.leader).disk.journal.map(({ bytes }) => decodeRecord(bytes))
  return Math.max(...records.map(({ rows }) => rows.filter(({ bytes }) => bytes.length === 0).length))
}

/** Returns the pages in the checkpoint with which each replica answers a request to compact. */
function pagesAfterCompacting(world: LinkedGroups): Array<Array<Buffer>> {
  const { near } = world
  const [stored, carryOut] = [Array<Array<Buffer>>(), near.carryOut.bind(near)]
  near.carryOut = (node, output) => {
    if (output._tag !== "Compacted") return carryOut(node, output)
    const rows = [...(node.disk.checkpoints.newest?.rows ?? [])]
    stored.push(rows.flatMap(([id, bytes]) => (id.includes("lockstep/Page") ? Buffer.from(bytes) : [])))
  }
  for (const name of near.names) near.tell(name, { _tag: "Compact", id: 1 })
  world.advance(4000)
  return stored
}

describe("the pages of a large table at a primary", () => {
  it.each(["empty", "forget"])("are deleted in short steps after `%s`, also across a failover", (member) => {
    const world = new LinkedGroups({ near: Archive })
    const { near } = world
    near.call("add", "a", "private")
    near.call(member, "a")
    world.advance(2 * SYNCHRONOUS.tickMs)
    expect(largestDeletion(near)).toBeGreaterThan(0)
    expect(largestDeletion(near)).toBeLessThan(PAGES / 3)
    for (const name of near.names) near.restart(name)
    world.advance(2500)
    expect(pagesAfterCompacting(world)).toEqual([[], [], []])
  })

  it("are gone when a compaction ends, however many steps remain", () => {
    const world = new LinkedGroups({ near: Archive })
    const keys = ["a", "b", "c"]
    for (const key of keys) world.near.call("add", key, "private")
    for (const key of keys) world.near.call("forget", key)
    expect(pagesAfterCompacting(world)).toEqual([[], [], []])
  })

  it("do not mix with those of the tables that replace it meanwhile", () => {
    const world = new LinkedGroups({ near: Archive })
    const { near } = world
    for (const text of ["private", "private too"]) {
      near.call("add", "a", text)
      near.call("empty", "a")
      world.advance(SYNCHRONOUS.tickMs)
    }
    near.call("add", "a", "public")
    const counts = pagesAfterCompacting(world).map((pages) =>
      ["private", "public"].map((text) => pages.filter((page) => page.includes(text)).length),
    )
    expect(counts).toEqual(near.names.map(() => [0, PAGES]))
    expect(value(near.call("count", "a", "public"))).toBe(PAGES)
  })
})

describe("the pages of many idempotency keys at a primary", () => {
  it.each(["deleted", "live"])("are deleted in short steps once those of a %s actor expire", (state) => {
    const world = new LinkedGroups({ near: Archive })
    const { near } = world
    const callWithKeys = (prefix: number, length: number): void => {
      const calls = Array.from({ length }, (_, i) => {
        const args = sliceOf(encode({ args: [], key: `${prefix}.${i}` }))
        return new Call({ type: "Archive", member: "receipt", key: "a", args, trace: undefined })
      })
      near.client.step({ _tag: "Submit", calls, nowMs: near.nowMs })
      near.run()
    }
    for (let batch = 0; batch < 10; batch++) callWithKeys(batch, PAGES / 10)
    if (state === "deleted") near.call("forget", "a")
    for (const node of near.nodes.values()) node.clockAheadMs = 25 * 3_600_000
    world.advance(300)
    if (state === "live") callWithKeys(10, 1)
    world.advance(2 * SYNCHRONOUS.tickMs)
    expect(largestDeletion(near)).toBeGreaterThan(0)
    expect(largestDeletion(near)).toBeLessThan(PAGES / 3)
    expect(pagesAfterCompacting(world)).toEqual([[], [], []])
  })
})
