import { Command, Query, Replicated } from "@lockstep/actor"
import { NoQuorum } from "@lockstep/core"
import { crdt, lastWriteWins, leaderless, multiMaster, PNCounter } from "@lockstep/replication"
import { connect, createInMemoryClient } from "@lockstep/runtime"
import { afterEach, expect, it, vi } from "vitest"
import { develop } from "../../framework/lockstep/src/develop/development.ts"

@Replicated({ name: "Visits", version: 1 })
class Visits {
  static readonly mode = leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() })
  readonly count = new PNCounter()

  @Command()
  add(): void {
    this.count.add()
  }

  @Query()
  read(): number {
    return this.count.value
  }
}

@Replicated({ name: "Loose", version: 1 })
class Loose {
  static readonly mode = leaderless({ n: 3, r: 1, w: 1, conflicts: lastWriteWins() })
  text = ""

  @Command()
  append(text: string): string {
    if (text === "") throw new Error("nothing to append")
    return (this.text += text)
  }
}

@Replicated({ name: "Everywhere", version: 1 })
class Everywhere {
  static readonly mode = multiMaster({ conflicts: crdt() })
  readonly count = new PNCounter()

  @Command()
  add(): number {
    this.count.add()
    return this.count.value
  }
}

afterEach(() => void vi.restoreAllMocks())

it("a query uses the caller's read quorum, or else that of its class", async () => {
  await using group = await develop([Visits])
  await using client = await connect({ servers: group.servers })
  await client.actor(Visits, "a").add()
  expect(await client.actor(Visits, "a", { r: 3, reads: "linearizable" }).read()).toBe(1)
  await expect.poll(() => group.hosts[0]?.status[0]?.actors, { timeout: 10_000 }).toBe(1)
  await Promise.all(group.hosts.slice(1).map((one) => one.drain()))
  expect(await client.actor(Visits, "a", { r: 1 }).read()).toBe(1)
  await using hasty = await connect({ servers: group.servers, limits: { deadlineMs: 300 } })
  await expect(hasty.actor(Visits, "a").read()).rejects.toThrow(NoQuorum)
}, 30_000)

it("an option that the mode cannot support is rejected with the reason", async () => {
  const client = createInMemoryClient([Visits])
  expect(() => client.actor(Visits, "a", { r: 4 })).toThrow(/`r` must be .* `n` \(3\), but is 4/)
  expect(() => client.actor(Visits, "a", { r: 1, reads: "linearizable" })).toThrow(
    /at least the class's read quorum \(2\)/,
  )
  await expect(client.converged()).rejects.toThrow(/is not supported for Visits.*\{ r: 3 \}/)
  // @ts-expect-error its quorums do not overlap
  expect(() => createInMemoryClient([Loose]).actor(Loose, "a", { reads: "linearizable" })).toThrow(
    /need r \+ w > n/,
  )
  // @ts-expect-error its mode has no read quorum
  expect(() => createInMemoryClient([Everywhere]).actor(Everywhere, "a", { r: 1 })).toThrow(/no read quorum/)
})

it("develop() warns once about quorums that might not overlap, and prints errors from any coordinator", async () => {
  const told = vi.spyOn(process.stderr, "write").mockReturnValue(true)
  await using group = await develop([Loose])
  expect(told.mock.calls).toEqual([
    [expect.stringMatching(/^Loose: Read and write quorums might not overlap/)],
  ])
  await using client = await connect({ servers: group.servers })
  for (const key of "abcdefgh")
    await expect(client.actor(Loose, key).append("")).rejects.toThrow(/failed: Error/)
  expect(told.mock.calls.filter(([text]) => String(text).includes("nothing to append"))).toHaveLength(8)
}, 30_000)

it("an in-memory client supports merged fields", async () => {
  const visits = createInMemoryClient([Visits]).actor(Visits, "a", { r: 1 })
  await Promise.all([visits.add(), visits.add()])
  expect(await visits.read()).toBe(2)
  const loose = createInMemoryClient([Loose], { clock: () => 0 }).actor(Loose, "a")
  expect([await loose.append("z"), await loose.append("a"), await loose.append("b")]).toEqual([
    "z",
    "za",
    "zab",
  ])
  const everywhere = createInMemoryClient([Everywhere]).actor(Everywhere, "a")
  expect([await everywhere.add(), await everywhere.add()]).toEqual([1, 2])
})
