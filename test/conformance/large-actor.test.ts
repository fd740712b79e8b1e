import { randomBytes } from "node:crypto"
import type { ReplicationMode } from "@lockstep/replication"
import { Command, type HostEvent, Replicated } from "lockstep"
import { describe, expect, it, vi } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { FOUR_MODES } from "./modes.ts"

function essayIn(mode: ReplicationMode) {
  @Replicated({ name: "Essay", version: 1, mode })
  class Essay {
    text = ""

    @Command()
    write(text: string): void {
      this.text = text.repeat(3)
    }
  }
  return Essay
}

describe("a large actor", () => {
  it.each(FOUR_MODES)(
    "is reported with its name, its largest field and a remedy with %s",
    async (_, mode) => {
      const Essay = essayIn(mode)
      const reports = new Set<string>()
      const onEvent = (event: HostEvent): void => {
        if (event.event === "large-actor")
          reports.add(`${event.type} ${event.key} ${event.detail.match(/`text`|Table|ORMap/g)?.join(" ")}`)
      }
      const options = { create: { checkpointEveryBatches: 1 }, hosting: { onEvent, traceKeys: true } }
      await using group = await HostGroup.start([Essay], options)
      await using client = await group.connect()
      await client.actor(Essay, "short").write("short")
      // A leaderless checkpoint waits until the journal, which is compressed, has grown.
      const writeAndCheck = async (): Promise<void> => {
        await client.actor(Essay, "long").write(randomBytes(300_000).toString("base64"))
        expect([...reports]).toEqual([
          `Essay long \`text\` ${mode.traits.executes === "any" ? "ORMap" : "Table"}`,
        ])
      }
      await vi.waitFor(writeAndCheck, { timeout: 60_000 })
    },
  )
})
