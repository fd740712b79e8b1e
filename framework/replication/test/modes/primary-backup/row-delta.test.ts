import { Command, Query, Replicated } from "@lockstep/actor"
import { encode, encodeState, Malformed, sliceOf } from "@lockstep/core"
import { primaryBackup } from "@lockstep/replication"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { hasDeltas } from "../../../src/modes/primary-backup/record.ts"
import { applyDelta, createDelta } from "../../../src/modes/primary-backup/row-delta.ts"
import { Call, value } from "../../harness/call.ts"
import { type Group, LinkedGroups } from "./linked-groups.ts"

describe("a delta", () => {
  it("restores any row", async () => {
    const piece = fc.oneof(fc.uint8Array({ maxLength: 5 }), fc.tuple(fc.nat(400), fc.nat(400)))
    const bases = fc.constantFrom(1, 255).chain((max) => fc.uint8Array({ max, maxLength: 400, size: "max" }))
    const property = fc.property(bases, fc.array(piece), (base, pieces) => {
      const row = Buffer.concat(pieces.map((one) => (Array.isArray(one) ? base.subarray(...one) : one)))
      const delta = createDelta(base, row)
      return delta === undefined || (applyDelta(base, delta).equals(row) && 2 * delta.length <= row.length)
    })
    await fc.assert(property, { numRuns: 1000 })
  })

  it("keeps its format, and fits no other row", () => {
    const delta = Buffer.from("a6f2d0df0c00000401350504", "hex")
    expect(applyDelta(Buffer.from("1234-6789"), delta).toString()).toBe("123456789")
    for (const base of [Buffer.from("1234-6780"), undefined])
      expect(() => applyDelta(base, delta)).toThrow(Malformed)
  })

  describe.each<[string, (i: number) => unknown]>([
    ["similar messages", (at) => ({ from: "ada", text: "the same words again ".repeat(5), at })],
    ["equal messages", () => ({ from: "ada", text: "hello" })],
    ["numbers", (i) => i],
    ["mostly zeros", (i) => (i % 700 === 0 ? i : 0)],
  ])("of 5,000 %s", (_, itemOf) => {
    const items = Array.from({ length: 5000 }, (__, i) => itemOf(i))
    const base = encodeState({ items })
    it.each([
      ["an append", [...items, "new"]],
      ["a change in the middle", items.with(2500, "new")],
      ["a shift and a push", [...items.slice(1), "new"]],
      ["ten scattered changes", items.map((item, i) => (i % 500 === 250 ? "new" : item))],
      ["a rotation", [...items.slice(2000), ...items.slice(0, 2000)]],
    ])("is small for %s", (__, changed) => {
      const row = encodeState({ items: changed })
      const delta = createDelta(base, row) ?? row
      expect(delta.length).toBeLessThan(300)
      expect(applyDelta(base, delta).equals(row)).toBe(true)
    })
  })
})

@Replicated({ name: "Room", version: 1, mode: primaryBackup({ replication: "synchronous" }), group: "near" })
class Room {
  messages = Array.from({ length: 1000 }, (_, i) => `message ${i}`)

  @Command()
  say(text: string): number {
    return this.messages.push(text)
  }

  @Query()
  said(): string {
    return this.messages.slice(1000).join("")
  }
}

function say(group: Group, letters: string): void {
  for (const letter of letters) group.call("say", "a", letter)
}

const lastRecordOf = (group: Group): Uint8Array =>
  group.node(group.leader).disk.journal.at(-1)?.bytes ?? Buffer.of()
const statesOf = (group: Group): number =>
  new Set(group.names.map((name) => group.replica(name).status.stateDigest())).size

describe("a large actor at a primary", () => {
  it("travels as deltas, also while its oldest idempotency keys move to pages", () => {
    const { near } = new LinkedGroups({ near: Room })
    const sayOnce = (i: number): Call => {
      const args = sliceOf(encode({ args: ["x"], key: `key ${i}` }))
      return new Call({ type: "Room", member: "say", key: "a", args, trace: undefined })
    }
    const sentFor = (calls: Array<Call>): number => {
      near.seen.peerMessages.length = 0
      near.client.step({ _tag: "Submit", calls, nowMs: near.nowMs })
      near.run()
      return near.seen.peerMessages.reduce((sum, { bytes }) => sum + bytes.length, 0)
    }
    const whole = sentFor(Array.from({ length: 1000 }, (_, i) => sayOnce(i)))
    expect(sentFor([sayOnce(1000)])).toBeLessThan(whole / 3) // the pages of a tenth of the keys
    expect(sentFor([sayOnce(1001)])).toBeLessThan(1000)
    expect(value(near.call("said", "a"))).toHaveLength(1002)
  })

  it("survives a catch-up, a failover and a restart of all replicas", () => {
    const { near } = new LinkedGroups({ near: Room })
    const [late = near.leader] = near.backups
    say(near, "ab")
    near.stop(late)
    near.advance(1000)
    say(near, "cdefghijklmnopqrst")
    for (const restarted of [[late], [near.leader], near.names]) {
      const journaled = (): unknown => near.replica(near.leader).status.journaled?.().read("Room", "a")
      const before = journaled()
      for (const name of restarted) near.restart(name)
      expect(encode(journaled()).equals(encode(before))).toBe(true)
      near.advance(2500)
      near.renewClient()
      say(near, "!")
      near.advance(200)
      expect([hasDeltas(lastRecordOf(near)), statesOf(near)]).toEqual([true, 1])
    }
    expect(value(near.call("said", "a"))).toBe("abcdefghijklmnopqrst!!!")
  })
})
