import { digest, encodePeerReport, Epoch, GroupName, Partition, ReplicaId } from "@lockstep/core"
import { openConnection, readRosterFromStreamMetadata, appendRosterChange } from "@lockstep/nats"
import { connect, type Host, host, type HostEvent, stateMachine } from "lockstep"
import { changeMembership, MarginTooSmall, MembershipConflict } from "lockstep/admin"
import { type Server, startServer } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { actors, Counter } from "../../runtime/test/actors.ts"
import { caughtUp } from "../../../test/groups/hosts.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })
const soon = { timeout: 60_000 }
const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const founders = ["r0", "r1", "r2"]

let server: Server
const events: Array<HostEvent> = []
const hosts: Array<Host> = []
beforeAll(async () => {
  server = await startServer()
  const create = { replicas: founders, partitions: 2 }
  for (const replica of [...founders, "r3", "r4"]) {
    const standby = !founders.includes(replica)
    const onEvent = (event: HostEvent): unknown => replica === "r3" && events.push(event)
    hosts.push(
      await host({ servers: server.url, actors, replica, standby, create, determinism: "guarded", onEvent }),
    )
  }
  await caughtUp(hosts)
})
afterAll(async () => {
  await Promise.all(hosts.map((running) => running.drain()))
  await server.stop()
})

function change(voters: ReadonlyArray<string>, standbys: ReadonlyArray<string> = []) {
  return changeMembership({ servers: server.url, mode, voters, standbys })
}

describe("a membership change", () => {
  it("applies to every partition, emits an event, and is followed by a connected client", async () => {
    await using client = await connect({ servers: server.url })
    for (let i = 0; i < 8; i++) await client.actor(Counter, `c${i}`).add(1)
    const { rosters } = await change(["r0", "r1", "r3"], ["r2"])
    const roster = { epoch: 2, voters: ["r0", "r1", "r3"], standbys: ["r2"] }
    expect(rosters).toEqual([roster, roster])
    for (let i = 0; i < 8; i++) expect(await client.actor(Counter, `c${i}`).add(1)).toBe(2)
    expect(events).toContainEqual({ event: "membership", partition: 1, role: "voter", ...roster })
    const roles = hosts.map(({ status }) => status.map(({ role }) => role).join())
    expect(roles).toEqual([
      "voter,voter",
      "voter,voter",
      "standby,standby",
      "voter,voter",
      "unlisted,unlisted",
    ])
  })

  it("that was interrupted is completed by a retry", async () => {
    await using connection = await openConnection({ servers: server.url, name: "an operator who dies" })
    const log = { group: GroupName("main"), partition: Partition(0) }
    const { epoch } = await readRosterFromStreamMetadata(connection, log)
    const voters = ["r0", "r1", "r4"].map(ReplicaId)
    await appendRosterChange(connection, log, { epoch: Epoch(epoch + 1), voters, standbys: [] })
    await expect.poll(() => hosts[4]?.status[0]?.role, soon).toBe("voter")
    expect((await readRosterFromStreamMetadata(connection, log)).epoch).toBe(epoch)
    const { rosters } = await change(["r0", "r1", "r4"])
    expect(rosters.map((roster) => roster.epoch)).toEqual([epoch + 1, epoch + 1])
    expect(rosters.map((roster) => roster.voters)).toEqual([voters, voters])
  })

  it("by two concurrent operators is serialized, or fails for one with MembershipConflict", async () => {
    const wishes = [
      ["r0", "r1", "r2"],
      ["r1", "r2", "r3"],
    ]
    const results = await Promise.allSettled(wishes.map((voters) => change(voters)))
    const lost = results.filter((result) => result.status === "rejected")
    for (const { reason } of lost) expect(reason).toBeInstanceOf(MembershipConflict)
    expect(lost.length).toBeLessThan(2)
    await using client = await connect({ servers: server.url })
    for (const { voters } of client.group.rosters) expect(wishes).toContainEqual(voters)
    for (let i = 0; i < 8; i++) expect(await client.actor(Counter, `d${i}`).add(1)).toBe(1)
  })

  it("does not make a replica on probation a voter", async () => {
    await using connection = await openConnection({ servers: server.url, name: "a replica on probation" })
    const group = GroupName("main")
    const setting = { setting: "state-machine", votersMin: 2 }
    const position = { epoch: Epoch(1), seq: 1_000_000, chain: digest("its") }
    const report = { group, replica: ReplicaId("r9"), ...position, ...setting }
    const schema = { number: 0, versions: new Map() }
    const say = (onProbation: boolean) => {
      for (const partition of [Partition(0), Partition(1)])
        connection.publish(
          `peer.main.${partition}.r9`,
          encodePeerReport({ ...report, partition, schema, onProbation }),
        )
    }
    const timer = setInterval(() => say(true), 20)
    try {
      const refused = await change(["r0", "r1", "r9"]).catch((cause: unknown) => cause)
      expect(refused).toBeInstanceOf(MarginTooSmall)
      expect(refused).toMatchObject({ unfit: [{ replica: "r9", applied: 1_000_000, onProbation: true }] })
      expect(String(refused)).toMatch(/r9 is on probation: its state diverged, and it cannot vote until/)
    } finally {
      clearInterval(timer)
    }
  })

  it("is rejected if the group's real mode needs more voters than the mode passed in", async () => {
    const crashes = stateMachine({ faults: 0, faultModel: "crash" })
    const wrong = changeMembership({ servers: server.url, mode: crashes, voters: ["r0"] })
    await expect(wrong).rejects.toThrow(/At least 2 voters are required to form a quorum; got 1/)
    await using client = await connect({ servers: server.url, limits: { deadlineMs: 10_000 } })
    expect(await client.actor(Counter, "e").add(1)).toBe(1)
  })

  it("with too few voters for a quorum is rejected before anything is sent", async () => {
    await expect(change(["r0"])).rejects.toThrow(/At least 2 voters are required to form a quorum; got 1/)
    await expect(change(["r0", "r1"], ["r1"])).rejects.toThrow(/names must be unique/)
  })
})
