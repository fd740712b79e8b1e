import { actorRowId, Command, defineActors, Replicated } from "@lockstep/actor"
import { primaryBackup } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { LargeActorReporter } from "../../src/host/large-actors.ts"
import type { HostEvent } from "../../src/reports/host-event.ts"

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
      showsKeys: false,
      onEvent: (event) => events.push(event),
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
})
