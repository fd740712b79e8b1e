import { expect, it } from "vitest"
import { counter, Deployed } from "./deployed.ts"
import { flood, readCounters } from "./flood.ts"
import { writeManifest } from "./supervisor.ts"

it("sets, changes and removes a rate limit in a running state machine", async () => {
  await using group = new Deployed()
  const manifest = await group.render({ callers: ["shop", "batch"], rateLimits: { batch: "100/s" } })
  group.supervisor.start()
  expect(await group.succeed("apply")).toMatch(/^create group .*\nset the rate limits: batch 100\/s\n$/)
  expect(await group.succeed("apply")).toBe("")
  await using shop = await group.caller()
  await using one = await group.caller("batch")
  await using two = await group.caller("batch")
  await Promise.all([shop, one, two].map(({ add }) => add("opens the session")))
  const [batch, other] = await Promise.all([flood([one.add, two.add], 2500), flood([shop.add], 2500)])
  expect(other).toMatchObject({ refused: 0 })
  expect(batch.admitted).toBeLessThanOrEqual(100 + 100 * batch.seconds)
  expect(batch.admitted).toBeGreaterThan(150)
  expect(batch.messages).toEqual([
    'Caller "batch" has exceeded its rate limit of 100 calls per second. The command was not executed; call less often, or raise the limit under `rateLimits` in the manifest.',
  ])
  expect(await readCounters(shop.add, batch.counters.keys())).toEqual(batch.counters)
  expect(await group.succeed("status")).toMatch(
    /CALLER +CALLS PER SECOND +BURST +REFUSED\n.*batch +100 +100 +[1-9]/,
  )

  // The gate replays the refused calls, and compares them with the voters' results.
  using gate = group.upgrade(
    counter({ add: "return (this.value += 1 * amount)" }),
    "--watch",
    "2",
    "--dry-run",
  )
  const hasEnded = { value: false }
  void gate.ended.then(() => (hasEnded.value = true))
  while (!hasEnded.value) await flood([one.add], 300)
  expect(await gate.ended).toMatchObject({ code: 0 })
  group.project.write("actors.js", counter())

  // The limit changes while r2 is down. Then r2 starts from its checkpoint.
  await group.supervisor.stop("replica-r2", "SIGKILL")
  await writeManifest(group.project, { ...manifest, rateLimits: { batch: { rate: 20, burst: 5 } } })
  using change = group.project.start("apply")
  await expect.poll(() => change.output.stdout, { timeout: 60_000 }).toContain("batch 20/s (burst 5)")
  group.supervisor.start("replica-r2")
  expect(await change.ended).toMatchObject({ code: 0 })
  const slower = await flood([one.add, two.add], 1000)
  expect(slower.admitted).toBeLessThanOrEqual(5 + 20 * slower.seconds)
  expect(slower.admitted).toBeGreaterThan(0)
  const refusedByReplica = async () => {
    const { replicas } = await group.survey()
    return replicas.map(({ partitions }) => partitions[0]?.rateLimits)
  }
  const limit = { caller: "batch", perSecond: 20, burst: 5, throttled: expect.toSatisfy((n) => n > 0) }
  await expect.poll(refusedByReplica, { timeout: 30_000 }).toEqual([[limit], [limit], [limit]])

  await writeManifest(group.project, { ...manifest, rateLimits: {} })
  expect(await group.succeed("apply")).toBe("remove the rate limits\n")
  expect(await group.succeed("status")).not.toContain("BURST")
  expect(await flood([one.add, two.add], 300)).toMatchObject({ refused: 0 })
}, 600_000)
