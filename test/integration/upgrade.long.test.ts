import { upgradeSchema } from "lockstep/admin"
import { describe, expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { NextLedger } from "./ledger.ts"
import { expectEqual, ledgers, Load } from "./load.ts"

const soon = { timeout: 60_000 }

describe.each(["copies", "shards"] as const)(
  "an upgrade under load, with checkpoints stored as %s",
  (checkpoints) => {
    it("loses and duplicates nothing, and a replica that missed it fetches the upgrade checkpoint", async () => {
      await using group = await ProcessGroup.start({
        ...ledgers(),
        disks: true,
        settings: { createCheckpointEveryBatches: 50, truncateMarginEntries: 300 },
        env: { CHECKPOINTS: checkpoints },
      })
      await using client = await group.connect()
      const load = new Load(client)
      await load.progress(1000)
      // With shards, r2 stays up: each replica holds one shard, and two are needed.
      if (checkpoints === "copies") await group.replica("r2").kill()
      await load.progress(500)

      const [seq] = await upgradeSchema({ servers: group.server.url, actors: [NextLedger] })
      expect(seq).toBeGreaterThan(100)
      for (const replica of group.replicas.filter(({ running }) => running)) {
        await expect.poll(async () => (await replica.status())[0]?.waits, soon).toBeDefined()
        const [status] = await replica.status()
        expect(status).toMatchObject({ applied: seq, schema: 2 })
        expect(status?.waits).toMatch(/test\/Ledger is at version 2, but this build has version 1/)
      }
      const before = load.answers.size

      const next = group.names.map((name) => group.add(name, { env: { BUILD: "2" } }))
      const [r0, r1, r2] = await Promise.all(next)
      if (r0 === undefined || r1 === undefined || r2 === undefined) throw new Error("there are three")
      await Promise.all([r0.spawn(), r1.spawn()])
      await load.progress(1000)
      await r2.start()
      await load.progress(500)
      await load.stopAndCheck()
      await expectEqual(group.replicas)
      expect(client.counts.dissents.size).toBe(0)
      const begun = [
        r0.log.some(({ event, seq: at }) => event === "restored" && at === seq),
        r2.log.some(({ event }) => event === "installed"),
      ]
      expect(begun).toEqual([checkpoints === "copies", true])
      const inherited = await Promise.all(load.keys.map((key) => client.actor(NextLedger, key).inheritance()))
      const sum = inherited.reduce((total, count) => total + count, 0)
      expect(sum).toBeGreaterThanOrEqual(before)
      expect(sum).toBeLessThan(before + 100)
      // The upgraded replicas attest the same checkpoint.
      await expect.poll(async () => (await r2.status())[0]?.durable, soon).toBeGreaterThan(seq ?? 0)
    })
  },
)
