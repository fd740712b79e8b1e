import { readdirSync } from "node:fs"
import { setTimeout as sleep } from "node:timers/promises"
import { Epoch, GroupName, Partition, ReplicaId } from "@lockstep/core"
import { appendRosterChange, openConnection, proposeRoster, truncateLog, tryLockStream } from "@lockstep/nats"
import { until } from "@lockstep/runtime"
import { primaryBackup } from "lockstep"
import { changeMembership, compactGroup, placeGroup } from "lockstep/admin"
import { expect, it, vi } from "vitest"
import { counterOf, MODES } from "../bench/counter.ts"
import { HostGroup } from "../groups/hosts.ts"

const KEYS = Array.from({ length: 24 }, (_, i) => `k${i}`)
const names = (...numbers: Array<number>) => numbers.map((number) => `r${number}`)

it.concurrent.for(["state machine", "synchronous"] as const)(
  "a running group is placed on more replicas, and then leaves its first ones: %s",
  async (name) => {
    // On a starved machine, the default lease would end in a failover that no move has caused.
    const mode =
      name === "synchronous" ? primaryBackup({ replication: name, timing: { leaseMs: 5000 } }) : MODES[name]
    const Counter = counterOf(mode)
    await using group = await HostGroup.start([Counter], {
      create: { partitions: 4, checkpointEveryBatches: 20 },
    })
    const options = { servers: group.server.url, mode, voters: 3 }
    await using busy = await group.connect()
    await using idle = await group.connect()
    await Promise.all(KEYS.map((key) => idle.actor(Counter, key).read()))
    const load = { rounds: 0, isOver: false }
    const loading = (async () => {
      for (; !load.isOver; await sleep(50)) {
        const values = await Promise.all(KEYS.map((key) => busy.actor(Counter, key).add(1)))
        expect(new Set(values)).toEqual(new Set([++load.rounds]))
      }
    })()
    const storedBy = (replica: string) =>
      [
        ...new Set(
          readdirSync(group.dataDir(replica)).flatMap((file) => /^main-(\d)-/.exec(file)?.[1] ?? []),
        ),
      ].map(Number)

    await group.startAll(names(3, 4, 5))
    await placeGroup({ ...options, replicas: names(0, 1, 2, 3, 4, 5) })
    for (const host of group.hosts) {
      await vi.waitFor(() => expect(storedBy(host.replica)).toHaveLength(2), 20_000)
      const { replica, status } = host
      expect(storedBy(replica)).toEqual(status.map(({ partition }) => partition))
      expect(status.filter(({ term }) => term?.isPrimary).length).toBeLessThanOrEqual(1)
    }

    await group.stop("r0")
    await placeGroup({ ...options, replicas: names(3, 4, 5) })
    const events: Array<string> = []
    await group.start("r0", { onEvent: ({ event }) => void events.push(event) })
    await vi.waitFor(() => expect(names(0, 1, 2).flatMap(storedBy)).toEqual([]), 20_000)
    expect(group.host("r0")).toMatchObject({ live: true, caughtUp: true, status: [] })

    await expect(changeMembership({ ...options, voters: names(0, 1, 2) })).rejects.toThrow(/is placed/)
    await changeMembership({ ...options, partition: 2, voters: names(0, 4, 5) })
    expect(storedBy("r0")).toEqual([2])
    expect(events).toContain("installed") // from a checkpoint, and not from the first entry
    load.isOver = true
    await loading
    for (const key of KEYS) expect(await idle.actor(Counter, key).read()).toBe(load.rounds)
    expect(await compactGroup(options)).toEqual({ isComplete: true, remains: [] })
  },
)

it.concurrent("calls go on if the operator dies between a roster's entry and its copy, and operators take turns", async () => {
  const mode = MODES["state machine"]
  const Counter = counterOf(mode)
  await using group = await HostGroup.start([Counter])
  const options = { servers: group.server.url, mode, voters: 3, replicas: group.names }
  await placeGroup(options)
  await using client = await group.connect({ limits: { deadlineMs: 10_000 } })
  await using connection = await openConnection({ servers: group.server.url, name: "operator" })
  const log = { group: GroupName("main"), partition: Partition(0) }
  const roster = { epoch: Epoch(2), voters: group.names.map(ReplicaId), standbys: [ReplicaId("r3")] }
  await proposeRoster(connection, log, roster)
  expect(await client.actor(Counter, "a").add(1)).toBe(1)
  await appendRosterChange(connection, log, roster)
  expect(await client.actor(Counter, "a").add(1)).toBe(2)
  await using late = await group.connect({ limits: { deadlineMs: 10_000 } })
  expect(await late.actor(Counter, "a").add(1)).toBe(3)
  expect((await placeGroup(options)).rosters).toMatchObject([{ epoch: 3, standbys: [] }])

  // This time, the entry is also truncated, so only the replicas know the roster.
  await proposeRoster(connection, log, { ...roster, epoch: Epoch(4) })
  await appendRosterChange(connection, log, { ...roster, epoch: Epoch(4) })
  expect(await client.actor(Counter, "a").add(1)).toBe(4)
  const statuses = () => group.hosts.flatMap(({ status }) => status)
  const below = Math.max(...statuses().map(({ applied }) => applied))
  await vi.waitUntil(() => statuses().every(({ applied }) => applied >= below), 10_000)
  await truncateLog(connection, log, below)
  expect((await placeGroup(options)).rosters).toMatchObject([{ epoch: 5, standbys: [] }])

  using _ = await until(() => tryLockStream(connection, { stream: "LOG_main_0", name: "lockstep-place" }), {
    timeoutMs: 10_000,
  })
  await expect(placeGroup(options)).rejects.toThrow(/another operator is moving/)
})
