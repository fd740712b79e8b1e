import { mkdtempSync, readdirSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { openConnection, updateStream } from "@lockstep/nats"
import { Command, erasureCoded, Replicated, stateMachine } from "lockstep"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { HostGroup } from "../../../test/groups/hosts.ts"
import { changeMembership, compactGroup, placeGroup, splitGroup, upgradeSchema } from "../src/index.ts"
import { survey } from "../src/readers/status/survey.ts"

// The replicas report like those of 0.2.0, whose checkpoints can erase an actor.
vi.mock(import("../src/readers/status/survey.ts"), async (load) => {
  const real = await load()
  const collectGroupStatus: typeof real.collectGroupStatus = async (...args) => {
    const found = await real.collectGroupStatus(...args)
    for (const replica of found.replicas) {
      Object.assign(replica, { salvages: undefined })
      for (const partition of replica.partitions) Object.assign(partition, { semantics: 4 })
    }
    return found
  }
  return { ...real, collectGroupStatus }
})

const whole = stateMachine({ faults: 1, faultModel: "byzantine" })
const coded = stateMachine({
  faults: 1,
  faultModel: "byzantine",
  checkpoints: erasureCoded({ data: 2, parity: 1 }),
})
const voters = ["r0", "r1", "r3"]

function counterOf(mode: typeof whole, version = 1) {
  @Replicated({
    name: "test/Counter",
    version,
    mode,
    ...(version > 1 && { migrations: { 1: (old) => old } }),
  })
  class Counter {
    count = 0

    @Command()
    add(): number {
      return ++this.count
    }
  }
  return Counter
}

const OPERATIONS: ReadonlyArray<[string, typeof whole, (servers: string) => Promise<unknown>]> = [
  ["compactGroup", whole, (servers) => compactGroup({ servers, mode: whole })],
  ["splitGroup", whole, (servers) => splitGroup({ servers, partitions: 2 })],
  ["placeGroup", whole, (servers) => placeGroup({ servers, mode: whole, replicas: voters, voters: 3 })],
  ["upgradeSchema", whole, (servers) => upgradeSchema({ servers, actors: [counterOf(whole, 2)] })],
  ["changeMembership with shards", coded, (servers) => changeMembership({ servers, mode: coded, voters })],
]

describe("on replicas of 0.2.0", () => {
  it.each(OPERATIONS)("%s causes a checkpoint only while it records the group", async (_, mode, run) => {
    const Counter = counterOf(mode)
    await using group = await HostGroup.start([Counter])
    await using client = await group.connect()
    const servers = group.server.url
    await client.actor(Counter, "ada").add()
    await compactGroup({ servers, mode })
    await client.actor(Counter, "ada").add()
    await group.startAll(["r3"])
    await using connection = await openConnection({ servers, name: "test" })
    await updateStream(connection, "LOG_main_0", (config) => ({
      ...config,
      metadata: { ...config.metadata, "lockstep.semantics": "4" },
    }))
    const durable = () => group.host("r0").status[0]?.durable ?? NaN
    const lastSeq = async () => (await survey({ servers, group: "main" })).logs[0]?.lastSeq ?? NaN
    const before = await lastSeq()
    const folder = mkdtempSync(join(tmpdir(), "lockstep-test-"))
    onTestFinished(() => {
      vi.unstubAllEnvs()
      rmSync(folder, { recursive: true })
    })

    vi.stubEnv("TMPDIR", join(folder, "missing"))
    await expect(run(servers)).rejects.toThrow(/could not copy the checkpoints.*Nothing was changed/)
    expect(await lastSeq()).toBe(before)

    vi.stubEnv("TMPDIR", folder)
    await run(servers)
    expect(readdirSync(folder)).toEqual([])
    await expect.poll(durable).toBeGreaterThan(before)
  })
})
