import { setTimeout as sleep } from "node:timers/promises"
import { type Client } from "lockstep"
import { changeMembership } from "lockstep/admin"
import type { PartitionStatus } from "lockstep/replica"
import { expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { Turnstile } from "./turnstile.ts"

const soon = { timeout: 60_000 }

it("five replicas lose, duplicate and fail no call during rolling kills and a roster change", async () => {
  const module = new URL("./turnstile.ts", import.meta.url)
  await using group = await ProcessGroup.start({ module, names: ["r0", "r1", "r2", "r3", "r4"], disks: true })
  await using client = await group.connect()
  await using crowd = new Crowd(client)
  const roll = async (...names: ReadonlyArray<string>): Promise<void> => {
    for (const name of names) {
      await crowd.goesOn()
      await group.replica(name).kill()
      await crowd.goesOn()
      await group.replica(name).start()
    }
  }
  const standby = await group.add("r5", { settings: { standby: "true" } })
  await Promise.all([standby.start(), roll("r1", "r2")])
  await changeMembership({
    servers: group.servers,
    mode: Turnstile.mode,
    voters: ["r1", "r2", "r3", "r4", "r5"],
  })
  expect(await group.replica("r0").status()).toMatchObject([{ epoch: 2, actors: 0, role: "unlisted" }])
  await group.ruin("r0")
  await roll("r3", "r4")
  await crowd.goesOn()
  await crowd[Symbol.asyncDispose]()
  expect(crowd.failures).toEqual([])

  await expect
    .poll(() => total(group, ({ quorums }) => quorums && quorums.hints + quorums.foreign), soon)
    .toBe(0)
  await expect.poll(() => total(group, ({ actors }) => actors), soon).toBe(3 * crowd.acknowledged.size)
  // A read of all three owners counts each stale one.
  const stale = await total(group, ({ quorums }) => quorums?.stale)
  const counts = await Promise.all(
    [...crowd.acknowledged.keys()].map(
      async (key) => [key, await client.actor(Turnstile, key, { r: 3 }).count()] as const,
    ),
  )
  expect(new Map(counts)).toEqual(crowd.acknowledged)
  expect(await total(group, ({ quorums }) => quorums?.stale)).toBe(stale)
}, 180_000)

/** Sums a figure over the running replicas. */
async function total(
  group: ProcessGroup,
  count: (status: PartitionStatus) => number | undefined,
): Promise<number> {
  const all = await Promise.all(group.replicas.filter(({ running }) => running).map((one) => one.status()))
  return all.flat().reduce((sum, status) => sum + (count(status) ?? Number.NaN), 0)
}

/** Callers that share some turnstiles, and pass others only once, so that no later write can repair those. */
class Crowd implements AsyncDisposable {
  readonly acknowledged = new Map<string, number>()
  readonly failures: Array<unknown> = []
  readonly #rounds = Array.from({ length: 8 }, () => 0)
  readonly #callers: Promise<unknown>
  #isOver = false

  constructor(client: Client) {
    this.#callers = Promise.all(this.#rounds.map((_, caller) => this.#call(client, caller)))
  }

  /** Resolves when every caller has passed all shared turnstiles again. */
  async goesOn(): Promise<void> {
    const before = [...this.#rounds]
    await expect
      .poll(() => Math.min(...this.#rounds.map((round, i) => round - (before[i] ?? 0))), soon)
      .toBeGreaterThan(30)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isOver = true
    await this.#callers
  }

  async #call(client: Client, caller: number): Promise<void> {
    for (let round = 0; !this.#isOver; this.#rounds[caller] = ++round) {
      const key = round % 5 === 0 ? `once ${caller} ${round}` : `shared ${round % 25}`
      try {
        await client.actor(Turnstile, key).pass()
        const least = (this.acknowledged.get(key) ?? 0) + 1
        this.acknowledged.set(key, least)
        if (key.startsWith("shared") && (await client.actor(Turnstile, key).count()) < least)
          this.failures.push(`a query of ${key} missed an acknowledged write`)
      } catch (error) {
        this.failures.push(error)
      }
      if (round % 5 === 0) await sleep(50) // leaves CPU time for a starting replica
    }
  }
}
