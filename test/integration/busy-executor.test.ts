import { Command, connect, primaryBackup, Replicated } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"

let turns = 0

@Replicated({
  name: "Mill",
  version: 1,
  mode: primaryBackup({ replication: "synchronous", timing: { leaseMs: 6000, backupTimeoutMs: 6000 } }),
})
class Mill {
  count = 0

  @Command()
  grind(): { turn: number; count: number } {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10)
    return { turn: turns, count: ++this.count }
  }
}

it("lets timers run during a long batch, so that a busy primary keeps its lease", async () => {
  await using group = await develop([Mill])
  await using client = await connect({ servers: group.servers })
  using _ = setInterval(() => turns++, 1)
  const results = await Promise.all(Array.from({ length: 30 }, () => client.actor(Mill, "a").grind()))
  expect(results.map(({ count }) => count)).toEqual(results.map((__, i) => i + 1))
  expect(new Set(results.map(({ turn }) => turn)).size).toBeGreaterThan(5)
})
