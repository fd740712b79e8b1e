import { once } from "node:events"
import { openConnection } from "@lockstep/nats"
import { jetstreamManager } from "@nats-io/jetstream"
import {
  connect,
  GroupMismatch,
  host,
  type HostEvent,
  LogUnavailable,
  stateMachine,
  UnsafeSetting,
} from "lockstep"
import { createGroup, type CreateGroupOptions } from "lockstep/admin"
import { type Server, startServer } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { tallyOf } from "../../runtime/test/tally.ts"
import { rejection } from "../../runtime/test/rejection.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })

const Single = tallyOf(stateMachine({ faults: 0, faultModel: "crash" }))
const log = { copies: 1, maxBytes: 64 * 1024 ** 2, maxEntryBytes: 1024 ** 2 } as const
let server: Server
beforeAll(async () => {
  server = await startServer()
})
afterAll(() => server.stop())

function create(group: string, options: Partial<CreateGroupOptions> = {}) {
  return createGroup({
    servers: server.url,
    group,
    replicas: ["r0", "r1", "r2"],
    partitions: 2,
    log,
    environment: "development",
    ...options,
  })
}

describe("a group", () => {
  it("is created idempotently, and accepts connections", async () => {
    const [one, two] = await Promise.all([create("made"), create("made")])
    expect(one).toMatchObject({ group: "made", replicas: ["r0", "r1", "r2"], partitions: 2 })
    expect(two).toEqual(one)
    await using client = await connect({ servers: server.url, group: "made" })
    expect(client.group).toEqual(one)
  })

  it("raises its log limits when created again with larger ones, and never lowers them", async () => {
    const small = { ...log, maxBytes: 1024 ** 2, maxEntryBytes: 16 * 1024 }
    const before = await create("grown", { log: small })
    const after = await create("grown", { log })
    expect(after).toEqual({ ...before, entryBytesMax: log.maxEntryBytes })
    await using connection = await openConnection({ servers: server.url, name: "an operator" })
    const { streams } = await jetstreamManager(connection.nats)
    const sizes = async () =>
      (await streams.list().next())
        .filter(({ config }) => config.name.startsWith("LOG_grown_"))
        .map(({ config }) => [config.max_bytes, config.max_msg_size])
    const grown = [log.maxBytes, log.maxEntryBytes]
    expect(await sizes()).toEqual([grown, grown])
    const warned = once(process, "warning")
    const { differences } = await create("grown", { log: { ...log, maxBytes: 1024 ** 2 } })
    expect(differences).toEqual(
      [0, 1].map((partition) =>
        expect.stringMatching(`^stream LOG_grown_${partition} has log.maxBytes set to 67108864, but 1048576`),
      ),
    )
    expect(await warned).toMatchObject([{ message: expect.stringContaining("LOG_grown_1 has log.maxBytes") }])
    expect(await sizes()).toEqual([grown, grown])
  })

  it("keeps its checkpoint interval, and reports the difference to operators and replicas", async () => {
    await create("steady", { partitions: 1 })
    const { differences } = await create("steady", { partitions: 1, checkpointEveryBatches: 500 })
    expect(differences).toEqual([
      expect.stringMatching(/checkpointEveryBatches set to 10000, but 500 was requested/),
    ])
    const events: Array<HostEvent> = []
    await using _ = await host({
      servers: server.url,
      group: "steady",
      replica: "r0",
      actors: [Single],
      create: { replicas: ["r0", "r1", "r2"], checkpointEveryBatches: 500, log: { maxBytes: 1024 ** 3 } },
      onEvent: (event) => void events.push(event),
    })
    const told = events.flatMap((event) => (event.event === "group-differs" ? [event.detail] : []))
    expect(told).toEqual([
      expect.stringMatching(
        /log\.maxBytes set to 67108864, but 1073741824 was requested: to raise the limit, call createGroup/,
      ),
      expect.stringMatching(/checkpointEveryBatches set to 10000, but 500/),
    ])
  })

  it("matches exactly one of two conflicting concurrent creations", async () => {
    const replicas = ["r0", "r1", "r2", "r3", "r4"]
    for (const group of ["raced-1", "raced-2", "raced-3"]) {
      const made = await Promise.allSettled([create(group), create(group, { replicas, partitions: 4 })])
      const [won] = made.flatMap((each) => (each.status === "fulfilled" ? [each.value] : []))
      expect(made.filter(({ status }) => status === "rejected").length).toBe(1)
      expect(new Set(won?.rosters.map(({ voters }) => voters.length))).toEqual(
        new Set([won?.replicas.length]),
      )
      await using connection = await openConnection({ servers: server.url, name: "an operator" })
      const { streams } = await jetstreamManager(connection.nats)
      const names = await streams.names().next()
      expect(names.filter((name) => name.startsWith(`LOG_${group}_`)).length).toBe(won?.partitions)
    }
  })

  it("that exists is not changed by a conflicting creation", async () => {
    const made = await create("kept")
    const other = await rejection(create("kept", { replicas: ["r0", "r1"] }))
    expect(other).toBeInstanceOf(GroupMismatch)
    expect(other.message).toMatch(/"kept" already exists with replicas r0,r1,r2, but r0,r1 was requested/)
    expect(await create("kept")).toEqual(made)
  })

  it("defaults to production, which rejects a single log copy", async () => {
    // oxlint-disable-next-line typescript/no-unnecessary-type-assertion -- the compiler needs it
    const error = await rejection(create("safe", { environment: undefined as never }))
    expect(error).toBeInstanceOf(UnsafeSetting)
    expect(error.message).toMatch(/num_replicas is 1 but must be 3 or 5/)
  })

  it.each([
    ["without replicas", { replicas: [] }, /needs at least one replica.* got: none\.$/],
    ["with a duplicate name", { replicas: ["r0", "r1", "r0"] }, /names must be unique; got: r0, r1, r0\.$/],
    ["with an invalid name", { replicas: ["r0", "r.1"] }, /Invalid replica id "r\.1"\. Use 1 to 64 letters/],
    [
      "with an entry size limit of 0",
      { log: { ...log, maxEntryBytes: 0 } },
      /log\.maxEntryBytes must be an integer of at least/,
    ],
    [
      "with a size given as a string",
      { log: { ...log, maxBytes: "1GB" as never } },
      /log\.maxBytes .* not "1GB"$/,
    ],
    [
      "with replicas given as one string",
      { replicas: "r0,r1" as never },
      /Replica names must be an array; got "r0,r1"/,
    ],
    ["with a number given as a string", { partitions: "2" as never }, /an integer from 1 to 256, not "2"/],
    ["in an unknown environment", { environment: "prod" as never }, /num_replicas is 1 but must be 3/],
    ["with half a partition", { partitions: 0.5 }, /partitions must be an integer from 1 to 256/],
  ])("is rejected and not created %s", async (_, options, complaint) => {
    const error = await rejection(create("wrong", options))
    expect(error.message).toMatch(complaint)
    await expect(connect({ servers: server.url, group: "wrong" })).rejects.toThrow(
      /Group "wrong" does not exist/,
    )
  })

  it("whose creation was interrupted reports the remedy, and is completed by a retry", async () => {
    await create("cut")
    await using connection = await openConnection({ servers: server.url, name: "an operator" })
    const { streams } = await jetstreamManager(connection.nats)
    await streams.delete("LOG_cut_1")
    const error = await rejection(connect({ servers: server.url, group: "cut" }))
    expect(error.message).toMatch(
      /missing log stream for partition 1.* if createGroup\(\) was interrupted, call createGroup\(\) again/,
    )
    expect(await create("cut")).toMatchObject({ partitions: 2 })
  })

  it("serves calls after an operator removes the entry size limit", async () => {
    const group = "lifted"
    const replicas = ["r0"]
    const options = { servers: server.url, group, actors: [Single] }
    await using _ = await host({ ...options, replica: "r0", create: { replicas } })
    await using connection = await openConnection({ servers: server.url, name: "an operator" })
    const { streams } = await jetstreamManager(connection.nats)
    await streams.update("LOG_lifted_0", { max_msg_size: -1 })
    await using client = await connect(options)
    expect(await client.actor(Single, "a").add(1)).toBe(1)
  })

  it("serves many concurrent calls if the server's max_payload is below the entry size limit", async () => {
    await using small = await startServer({ config: "max_payload: 64KB" })
    const options = { servers: small.url, actors: [Single] }
    await using _ = await host({ ...options, replica: "r0", create: { replicas: ["r0"] } })
    await using client = await connect(options)
    const keys = Array.from({ length: 1000 }, (_each, i) => `${i}`.padStart(200, "x"))
    const sums = await Promise.all(keys.map((key) => client.actor(Single, key).add(1)))
    expect(new Set(sums)).toEqual(new Set([1]))
  })

  it("cannot be created if no server is running", async () => {
    await expect(create("g", { servers: "nats://127.0.0.1:1" })).rejects.toBeInstanceOf(LogUnavailable)
  })
})
