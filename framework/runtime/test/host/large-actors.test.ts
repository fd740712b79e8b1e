import { actorRowId, Command, defineActors, Replicated } from "@lockstep/actor"
import { encodeState } from "@lockstep/core"
import { primaryBackup } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { LargeActorReporter } from "../../src/host/large-actors.ts"
import type { HostEvent } from "../../src/reports/host-event.ts"
import { hideKeysInEvent } from "../../src/reports/key-filter.ts"

@Replicated({ name: "Essay", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
class Essay {
  @Command()
  write(): void {}
}

describe("a large actor", () => {
  it("is reported once, among at most ten of its class, and without its key unless keys may be shown", () => {
    const events: Array<HostEvent> = []
    const definitions = defineActors([Essay])
    const reporter = new LargeActorReporter({
      partition: 0,
      definitions,
      hasPrimary: true,
      onEvent: (event) => events.push(hideKeysInEvent(event)),
    })
    const row = new Uint8Array(2 ** 20)
    const counts = [2, 2, 20].map((length) => {
      reporter.observeCheckpoint({
        rows: new Map(Array.from({ length }, (_, i) => [actorRowId("Essay", `secret${i}`), row])),
      })
      return events.length
    })
    expect(counts).toEqual([2, 2, 10])
    expect(JSON.stringify(events)).not.toContain("secret")
  })

  it.each([
    ["the field `lines`", { title: "x".repeat(1000), lines: ["x".repeat(2 ** 20)] }, undefined],
    ["its idempotency keys", { title: "x".repeat(1000) }, new Uint8Array(2 ** 20).fill(1)],
  ])("is reported with its largest part: %s", (part, fields, reserved) => {
    const events: Array<HostEvent> = []
    const options = { partition: 0, definitions: defineActors([Essay]), hasPrimary: true }
    const row = Buffer.concat([Buffer.of(1, 0), encodeState(fields, undefined, { reserved })])
    new LargeActorReporter({ ...options, onEvent: (event) => events.push(event) }).observeCheckpoint({
      rows: new Map([[actorRowId("Essay", "a"), row]]),
    })
    expect(events).toMatchObject([{ detail: expect.stringContaining(`Its largest part is ${part}`) }])
  })
})
