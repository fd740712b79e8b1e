import { type Digest, type Entry, extendHashChain, initialChainHash } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { type LogEntryCheckResult, LogCursor } from "../../src/replica/log-cursor.ts"

const entries = [1, 2, 3, 4].map((seq): Entry => ({
  seq,
  timeNs: BigInt(seq),
  source: "client.c",
  payload: Buffer.from(`${seq}`),
}))
const chain = entries.reduce<Digest>(
  (before, entry) => extendHashChain(before, entry),
  initialChainHash("log"),
)
const follow = (cursor: LogCursor, log: ReadonlyArray<Entry>): ReadonlyArray<LogEntryCheckResult> =>
  log.map((entry) => cursor.follow(entry))

describe("a restarted replica's log cursor", () => {
  it("continues if the log leads to its previous position and chain", () => {
    const cursor = new LogCursor({ logId: "log", before: { seq: 4, chain } })
    cursor.attached({ lastSeq: 4 }, 0)
    expect(cursor.replayUntil({ lastSeq: 2 })).toBe(4)
    expect(follow(cursor, entries)).toEqual(["next", "next", "next", "next"])
    expect(cursor.tick(60_000)).toBe("wait")
  })

  it("reports a lost log tail after reattaching twice", () => {
    const cursor = new LogCursor({ logId: "log", before: { seq: 4, chain } })
    const standings = []
    for (let nowMs = 0; nowMs < 10_000 && standings.length < 3; nowMs += 500) {
      if (nowMs === 0) cursor.attached({ lastSeq: 2 }, 0)
      const standing = cursor.tick(nowMs)
      if (standing === "wait") continue
      standings.push(standing)
      cursor.attached({ lastSeq: 2 }, nowMs)
    }
    expect(standings).toMatchObject(["reattach", "reattach", { reason: "log-lost-tail" }])
  })

  it("detects an entry that was rewritten", () => {
    const cursor = new LogCursor({ logId: "log", before: { seq: 4, chain } })
    cursor.attached({ lastSeq: 4 }, 0)
    const other = { seq: 3, timeNs: 3n, source: "client.c", payload: Buffer.from("x") }
    expect(follow(cursor, entries.toSpliced(2, 1, other))).toMatchObject([
      "next",
      "next",
      "next",
      { reason: "log-rewritten" },
    ])
  })
})
