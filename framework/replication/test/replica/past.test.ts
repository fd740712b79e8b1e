import { type Digest, type Entry, extend, genesis } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { type Continuation, Past } from "../../src/replica/past.ts"

const entries = [1, 2, 3, 4].map((seq): Entry => ({
  seq,
  timeNs: BigInt(seq),
  source: "client.c",
  payload: Buffer.from(`${seq}`),
}))
const chain = entries.reduce<Digest>((before, entry) => extend(before, entry), genesis("log"))
const follow = (past: Past, log: ReadonlyArray<Entry>): ReadonlyArray<Continuation> =>
  log.map((entry) => past.follow(entry))

describe("a replica that starts again", () => {
  it("goes on where the log leads to where it was before", () => {
    const past = new Past({ logId: "log", before: { seq: 4, chain } })
    past.attached({ lastSeq: 4 }, 0)
    expect(past.replayUntil({ lastSeq: 2 })).toBe(4)
    expect(follow(past, entries)).toEqual(["next", "next", "next", "next"])
    expect(past.tick(60_000)).toBe("wait")
  })

  it("misses what the log has lost meanwhile, once that is sure", () => {
    const past = new Past({ logId: "log", before: { seq: 4, chain } })
    const standings = []
    for (let nowMs = 0; nowMs < 10_000 && standings.length < 3; nowMs += 500) {
      if (nowMs === 0) past.attached({ lastSeq: 2 }, 0)
      const standing = past.tick(nowMs)
      if (standing === "wait") continue
      standings.push(standing)
      past.attached({ lastSeq: 2 }, nowMs)
    }
    expect(standings).toMatchObject(["reattach", "reattach", { reason: "log-lost-tail" }])
  })

  it("does not take what was written in the place of that for it", () => {
    const past = new Past({ logId: "log", before: { seq: 4, chain } })
    past.attached({ lastSeq: 4 }, 0)
    const other = { seq: 3, timeNs: 3n, source: "client.c", payload: Buffer.from("x") }
    expect(follow(past, entries.toSpliced(2, 1, other))).toMatchObject([
      "next",
      "next",
      "next",
      { reason: "log-rewritten" },
    ])
  })
})
