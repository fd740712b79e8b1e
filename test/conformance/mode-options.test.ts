import { Command, Replicated } from "lockstep"
import { expect, it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { FOUR_MODES } from "./modes.ts"

const OWN_OPTIONS: Readonly<Record<string, ReadonlyArray<string>>> = {
  stateMachine: ["acceptsEngines", "build", "caution", "mayWaive", "observer", "semantics", "witness"],
  leaderless: ["quorums"],
}

it.each(FOUR_MODES)("a %s replica receives no other mode's options", async (name, inner) => {
  const received = new Set<string>()
  const mode: typeof inner = {
    ...inner,
    replica(options) {
      for (const key of Object.keys(options)) received.add(key)
      return inner.replica(options)
    },
  }
  @Replicated({ name: "Note", version: 1, mode })
  class Note {
    text = ""

    @Command()
    write(text: string): void {
      this.text = text
    }
  }
  await using _ = await HostGroup.start([Note])
  const specific = Object.values(OWN_OPTIONS).flat()
  expect(specific.filter((key) => received.has(key))).toEqual(OWN_OPTIONS[name] ?? [])
})
