import { Epoch, GroupName, Partition, ReplicaId } from "@lockstep/core"
import { openConnection, startServer, appendRosterChange } from "@lockstep/nats"
import { crdt, leaderless, Query, Replicated } from "lockstep"
import { changeMembership, MoveRefused } from "lockstep/admin"
import { describe, expect, it } from "vitest"
import { GroupDescriptorCache } from "../../framework/runtime/src/group/cached-group.ts"
import { HostGroup } from "../groups/hosts.ts"
import { Turnstile } from "./turnstile.ts"

const KEYS = Array.from({ length: 100 }, (_, i) => `k${i}`)
const ONCE = KEYS.map(() => 1)

/** Starts a group with the voters r0, r1 and r2, and passes each turnstile once. */
async function start(standbys: ReadonlyArray<string>, partitions = 1): Promise<HostGroup> {
  const group = await HostGroup.start([Turnstile], { create: { partitions } })
  await group.startAll(standbys)
  await using client = await group.connect()
  await Promise.all(KEYS.map((key) => client.actor(Turnstile, key).pass()))
  return group
}

function change(group: HostGroup, voters: string, deadlineMs = 60_000) {
  return changeMembership({
    servers: group.server.url,
    mode: Turnstile.mode,
    voters: voters.split(" "),
    deadlineMs,
  })
}

async function counts(group: HostGroup, servers = group.server.url): Promise<ReadonlyArray<number>> {
  await using client = await group.connect({ servers })
  return await Promise.all(KEYS.map((key) => client.actor(Turnstile, key).count()))
}

describe("a roster change that rebalances actors", { timeout: 120_000 }, () => {
  it("can replace all voters, which can then be stopped immediately", async () => {
    await using group = await start(["a", "b", "c"], 2)
    const roster = { epoch: 2, voters: ["a", "b", "c"], standbys: [], previous: group.names }
    expect((await change(group, "a b c")).rosters).toEqual([roster, roster])
    await Promise.all(group.names.map((name) => group.stop(name)))
    expect(await counts(group)).toEqual(ONCE)

    // Each replica caches the roster, and starts with it while the log is unavailable.
    const rostersOf = (name: string) =>
      new GroupDescriptorCache(group.dataDir(name), {
        group: GroupName("main"),
        replica: ReplicaId(name),
      }).read()?.rosters
    for (const name of roster.voters)
      await expect.poll(() => rostersOf(name), { timeout: 60_000 }).toEqual([roster, roster])
    await group.stopAll()
    await using alone = await startServer({ config: "jetstream: disabled" })
    await Promise.all(roster.voters.map((name) => group.start(name, { servers: alone.url })))
    expect(await counts(group, alone.url)).toEqual(ONCE)
    await group.stopAll()
  })

  it("replaces a dead voter", async () => {
    await using group = await start(["a"])
    await group.stop("r0")
    await change(group, "r1 r2 a")
    expect(group.host("a").status[0]?.actors).toBe(KEYS.length)
  })

  it("is rejected with too few voters, too many unreachable voters, or an absent new voter", async () => {
    await using group = await start([])
    await expect(change(group, "r0 r1")).rejects.toThrow(
      "At least 3 voters are required, because each actor is stored on 3 replicas; got 2",
    )
    await Promise.all([group.stop("r0"), group.stop("r1")])
    const refused = change(group, "r0 r1 r2 a")
    await expect(refused).rejects.toThrow(MoveRefused)
    await expect(refused).rejects.toMatchObject({ missing: ["r0", "r1", "a"] })
    expect(group.host("r2").status[0]?.roster.epoch).toBe(1)
  })

  it("can remove a dead voter even if every write needs all owners", async () => {
    const mode = leaderless({ n: 3, r: 1, w: 3, conflicts: crdt() })
    @Replicated({ name: "test/Everywhere", version: 1, mode })
    class Everywhere {
      @Query()
      ping(): void {}
    }
    await using group = await HostGroup.start([Everywhere])
    await group.startAll(["a"])
    await group.stop("r2")
    const changed = changeMembership({
      servers: group.server.url,
      mode,
      voters: ["r0", "r1", "a"],
      deadlineMs: 1,
    })
    // the change would wait a minute for the dead voter
    await expect(changed).rejects.toThrow("Membership was changed")
  })

  it("is resumed after an interruption, and blocks other changes until it is complete", async () => {
    await using group = await start(["a", "b", "c"])
    await Promise.all([group.stop("r0"), group.stop("r1")])
    const operator = await openConnection({ servers: group.server.url, name: "operator" })
    const roster = { epoch: Epoch(2), voters: ["a", "b", "c"].map(ReplicaId), standbys: [] }
    await appendRosterChange(operator, { group: GroupName("main"), partition: Partition(0) }, roster)
    await operator.close()
    await expect(change(group, "a b c r2")).rejects.toThrow(
      /Membership was not changed.*a is still copying, from other replicas, the actors that it must store under the new member list \(epoch 2\)/,
    )
    await expect(change(group, "a b c", 1000)).rejects.toMatchObject({ _tag: "MoveUnfinished" })
    await group.start("r0")
    expect((await change(group, "a b c")).rosters).toEqual([{ ...roster, previous: group.names }])
    expect(await counts(group)).toEqual(ONCE)
  })

  it("succeeds for only one of two concurrent, conflicting requests", async () => {
    await using group = await start(["a", "b"])
    const both = await Promise.allSettled([change(group, "r0 r1 a"), change(group, "r0 r1 b")])
    expect(both.map(({ status }) => status).toSorted()).toEqual(["fulfilled", "rejected"])
    expect(group.host("r0").status[0]?.roster.epoch).toBe(2)
    expect(await counts(group)).toEqual(ONCE)
  })
})
