import { Epoch, GroupName, Partition, ReplicaId } from "@lockstep/core"
import { appendRosterChange, openConnection } from "@lockstep/nats"
import { Command, primaryBackup, Replicated } from "lockstep"
import { changeMembership } from "lockstep/admin"
import { expect, it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"

// The in-sync set keeps three replicas, so a removed one stays in it until another has caught up.
const mode = primaryBackup({
  replication: "semi-synchronous",
  replicas: 3,
  acknowledgements: 2,
  timing: { leaseMs: 3000 },
})

@Replicated({ name: "test/Tally", version: 1, mode })
class Tally {
  count = 0

  @Command()
  add(): number {
    return ++this.count
  }
}

it("gives up a removed replica that an election waits for only if its removal is repeated", async () => {
  await using group = await HostGroup.start([Tally])
  await using client = await group.connect()
  await using connection = await openConnection({ servers: group.server.url, name: "operator" })
  await group.inSync()
  await client.actor(Tally, "t").add()
  const [removed = ""] = group.backups
  const voters = [...group.names.filter((name) => name !== removed), "r3"]
  const roster = { epoch: Epoch(2), voters: voters.map(ReplicaId), standbys: [] }
  await appendRosterChange(connection, { group: GroupName("main"), partition: Partition(0) }, roster)
  await group.stopAll()
  await group.startAll(voters)

  const change = { servers: group.server.url, mode, voters }
  await expect(changeMembership({ ...change, standbys: ["r4"] })).rejects.toMatchObject({
    _tag: "MoveRefused",
    missing: [removed],
    message: expect.stringContaining(
      `${removed} was removed, but the election of a primary still waits for it`,
    ),
  })
  expect(group.primary).toBeUndefined()

  await changeMembership(change)
  await group.inSync(3)
  expect(await client.actor(Tally, "t").add()).toBe(2)
  expect((await changeMembership(change)).rosters).toMatchObject([{ epoch: 3 }])
}, 120_000)
