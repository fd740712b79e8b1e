import { Partition } from "@lockstep/core"
import { expect, it } from "vitest"
import { CallSession } from "../../src/client/session.ts"

it("gives each call the token of its own group, partition and position", () => {
  const shared = new CallSession("")
  for (const [logId, index, position] of [
    ["a", 0, 1],
    ["a", 0, 1],
    ["a", 0, 2],
    ["a", 1, 2],
    ["b", 1, 2],
  ] as const) {
    const [group, partition, part] = [{ logIds: [logId] }, Partition(index), Buffer.of(position)]
    expect(new CallSession(shared.with(group, partition, part)).partsOf(group)?.get(partition)).toEqual(part)
  }
})
