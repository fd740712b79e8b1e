import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Epoch, GroupName, Partition, ReplicaId } from "@lockstep/core"
import {
  type Connection,
  writeRosterToStreamMetadata,
  createGroup,
  describeGroup,
  GroupMismatch,
  openConnection,
  readRosterFromStreamMetadata,
  ServerTooOld,
  startCluster,
  type Server,
  startServer,
  readCurrentRosterFromLog,
  appendRosterChange,
  readStreamState,
  UnknownGroup,
  UnsafeSetting,
} from "@lockstep/nats"
import { jetstreamManager, type StreamConfig } from "@nats-io/jetstream"
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest"
import { checkLogConfig, checkFsyncSettings, readFsyncSettings } from "../../src/group/settings.ts"

let server: Server
let connection: Connection
beforeAll(async () => {
  server = await startServer()
  connection = await openConnection({ servers: server.url, name: "test" })
})
afterAll(async () => {
  await connection.close()
  await server.stop()
})

const log = { copies: 1, maxBytes: 1024 ** 2, maxEntryBytes: 16 * 1024 } as const
const development = { environment: "development", accept: [] } as const
const replicas = ["r0", "r1", "r2"].map(ReplicaId)

function wanted(name: string, changes: object = {}) {
  return {
    group: GroupName(name),
    replicas,
    partitions: 2,
    checkpointEveryBatches: 1000,
    log,
    ...development,
    ...changes,
  }
}

describe("a group", () => {
  it("is the same for three replicas that create it concurrently, and for a caller that reads it", async () => {
    const made = await Promise.all([1, 2, 3].map(() => createGroup(connection, wanted("race"))))
    expect(made[1]).toEqual(made[0])
    expect(made[2]).toEqual(made[0])
    expect(await describeGroup(connection, GroupName("race"))).toEqual(made[0])
    expect(new Set(made[0]?.logIds).size).toBe(2)
    expect(made[0]).toMatchObject({ rosters: [{ epoch: 1 }, { epoch: 1 }], partitions: 2, replicas })
  })

  it("fixes its checkpoint interval in bytes at creation, even if the log grows later", async () => {
    const made = await createGroup(connection, wanted("sized"))
    expect(made.checkpointEveryBytes).toBe(log.maxBytes / 8)
    const { streams } = await jetstreamManager(connection.nats)
    await streams.update("LOG_sized_0", { max_bytes: 2 * log.maxBytes })
    expect(await createGroup(connection, wanted("sized"))).toEqual(made)
    const { config } = await streams.info("LOG_sized_0")
    const { "lockstep.checkpoint_every_bytes": _, ...metadata } = config.metadata ?? {}
    await streams.update("LOG_sized_0", { metadata })
    expect(await describeGroup(connection, GroupName("sized"))).toMatchObject({
      checkpointEveryBytes: Infinity,
    })
  })

  it.each([-1, 0, 100 * 1024 ** 3])(
    "caps the bytes between checkpoints, however large the log is: maxBytes %d",
    async (maxBytes) => {
      const made = await createGroup(connection, wanted(`endless${maxBytes}`, { log: { ...log, maxBytes } }))
      expect(made.checkpointEveryBytes).toBe(128 * 1024 ** 2)
    },
  )

  it("rejects a conflicting creation with an error that names the difference", async () => {
    await createGroup(connection, wanted("fixed"))
    const smaller = createGroup(connection, wanted("fixed", { replicas: replicas.slice(0, 2) }))
    await expect(smaller).rejects.toThrow(GroupMismatch)
    await expect(smaller).rejects.toThrow(/replicas r0,r1,r2, but r0,r1 was requested/)
    await expect(createGroup(connection, wanted("fixed", { partitions: 3 }))).rejects.toThrow(/partitions 2/)
  })

  it("is rejected with unsafe settings, even while the cluster has no leader", async () => {
    await using cluster = await startCluster()
    for (const other of cluster.servers.slice(1)) await other.stop()
    const [url = ""] = cluster.urls
    await using alone = await openConnection({ servers: [url], name: "test" })
    const made = createGroup(alone, wanted("unsafe", { environment: "production" }))
    await expect(made).rejects.toThrow(UnsafeSetting)
  })

  it("reports the roster copied to its log's metadata, and still matches its original definition", async () => {
    const partition = { group: GroupName("moved"), partition: Partition(1) }
    await createGroup(connection, wanted("moved"))
    const roster = { epoch: Epoch(2), voters: ["r0", "r3"].map(ReplicaId), standbys: [ReplicaId("r1")] }
    await writeRosterToStreamMetadata(connection, partition, { roster, since: 17 })
    const found = await createGroup(connection, wanted("moved"))
    expect(found).toMatchObject({ replicas, rosters: [{ epoch: 1, voters: replicas }, roster] })
    expect(await readRosterFromStreamMetadata(connection, partition)).toEqual(roster)
    expect(await readStreamState(connection, "LOG_moved_1")).toMatchObject({
      roster,
      rosterSince: 17,
      lastSeq: 0,
    })
    expect(await readStreamState(connection, "LOG_moved_0")).toMatchObject({
      rosterSince: undefined,
      earlierRosters: [],
    })
  })

  it("keeps the last eight rosters that its metadata has held, each once", async () => {
    const partition = { group: GroupName("changed"), partition: Partition(0) }
    await createGroup(connection, wanted("changed"))
    for (const epoch of [2, 3, 4, 5, 6, 7, 8, 9, 9, 10, 10]) {
      const roster = { epoch: Epoch(epoch), voters: [ReplicaId("r0")], standbys: [] }
      await writeRosterToStreamMetadata(connection, partition, { roster, since: 10 * epoch })
    }
    const { earlierRosters } = await readStreamState(connection, "LOG_changed_0")
    expect(earlierRosters.map(({ roster, since }) => [roster.epoch, since])).toEqual(
      [2, 3, 4, 5, 6, 7, 8, 9].map((epoch) => [epoch, 10 * epoch]),
    )
  })

  it("reads its roster from the log, in which the first valid roster of each epoch wins", async () => {
    const partition = { group: GroupName("stated"), partition: Partition(0) }
    await createGroup(connection, wanted("stated"))
    const genesis = await readRosterFromStreamMetadata(connection, partition)
    expect(await readCurrentRosterFromLog(connection, partition, genesis, 2)).toEqual({
      roster: genesis,
      since: undefined,
    })
    const next = (epoch: number, ...voters: ReadonlyArray<string>) => {
      return { epoch: Epoch(epoch), voters: voters.map(ReplicaId), standbys: [] }
    }
    const refused = [next(2, "r0"), next(3, "r0", "r1")]
    for (const roster of [...refused, next(2, "r0", "r1"), next(2, "r1", "r2"), next(3, "r0", "r3")])
      expect(await appendRosterChange(connection, partition, roster)).toMatchObject({ _tag: "Appended" })
    // The first two rosters are invalid, and the second valid roster for epoch 2 came too late.
    expect(await readCurrentRosterFromLog(connection, partition, genesis, 2)).toEqual({
      roster: next(3, "r0", "r3"),
      since: 5,
      before: next(2, "r0", "r1"),
    })
  })

  it("that does not exist causes an error that lists the existing groups", async () => {
    await createGroup(connection, wanted("known"))
    const unknown = describeGroup(connection, GroupName("unknown"))
    await expect(unknown).rejects.toThrow(UnknownGroup)
    await expect(unknown).rejects.toThrow(/known/)
  })

  it("gains no partition from a conflicting creation", async () => {
    await createGroup(connection, wanted("kept"))
    const other = createGroup(connection, wanted("kept", { partitions: 3 }))
    await expect(other).rejects.toThrow(GroupMismatch)
    const { streams } = await jetstreamManager(connection.nats)
    await expect(streams.info("LOG_kept_2")).rejects.toThrow(/not found/)
  })

  it("is rejected in production with a single log copy, unless the risk is accepted", async () => {
    const production = { environment: "production" }
    await expect(createGroup(connection, wanted("prod", production))).rejects.toThrow(
      /num_replicas is 1 .*add "single-copy-log" to the `accept` option/,
    )
    const accepted = { ...production, accept: ["single-copy-log"] }
    await expect(createGroup(connection, wanted("prod", accepted))).resolves.toMatchObject({ group: "prod" })
  })
})

describe("the settings of a log", () => {
  const unsafe: ReadonlyArray<readonly [setting: string, value: unknown]> = [
    ["retention", "workqueue"],
    ["storage", "memory"],
    ["discard", "old"],
    ["max_age", 1e9],
    ["max_msgs", 10],
    ["max_msgs_per_subject", 1],
    ["allow_rollup_hdrs", true],
    ["allow_msg_ttl", true],
    ["allow_msg_counter", true],
    ["allow_msg_schedules", true],
    ["deny_delete", false],
    ["allow_direct", true],
    ["mirror", { name: "other" }],
    ["sources", [{ name: "other" }]],
    ["sealed", true],
  ]

  it.each(unsafe)("are rejected, naming the setting, if %s is %j", async (setting, value) => {
    const config = await configOf("safe")
    expect(() => checkLogConfig(config, development)).not.toThrow()
    const changed = { ...config, [setting]: value }
    expect(() => checkLogConfig(changed, development)).toThrow(UnsafeSetting)
    expect(() => checkLogConfig(changed, development)).toThrow(setting)
  })

  it("are rejected if the log has no id", async () => {
    expect(() => checkLogConfig({ ...configWithoutId }, development)).toThrow(/log_id/)
  })

  it("are rejected after the stream was reconfigured externally", async () => {
    await createGroup(connection, wanted("tampered"))
    const { streams } = await jetstreamManager(connection.nats)
    const { config } = await streams.info("LOG_tampered_1")
    await streams.update("LOG_tampered_1", { ...config, max_age: 600e9 })
    await expect(describeGroup(connection, GroupName("tampered"))).rejects.toThrow(/LOG_tampered_1: max_age/)
  })

  const configWithoutId = {
    name: "x",
    retention: "limits",
    storage: "file",
    discard: "new",
    deny_delete: true,
    num_replicas: 1,
  } as StreamConfig

  async function configOf(name: string): Promise<StreamConfig> {
    await createGroup(connection, wanted(name))
    const { streams } = await jetstreamManager(connection.nats)
    return (await streams.info(`LOG_${name}_0`)).config
  }
})

describe("the servers' fsync setting", () => {
  const production = { environment: "production", accept: [] } as const

  it("is read from the server", async () => {
    const settings = await readFsyncSettings(connection)
    expect(settings?.map(({ always }) => always)).toEqual([true])
    expect(() => checkFsyncSettings(settings, production)).not.toThrow()
  })

  it("is rejected in production if it is an interval or cannot be read", async () => {
    await using lax = await startServer({ syncInterval: "2m" })
    await using other = await openConnection({ servers: lax.url, name: "test" })
    const settings = await readFsyncSettings(other)
    expect(() => checkFsyncSettings(settings, production)).toThrow(
      /sync_interval.*add "sync-interval" to the `accept` option/,
    )
    expect(() => checkFsyncSettings(settings, { ...production, accept: ["sync-interval"] })).not.toThrow()
    expect(() => checkFsyncSettings(undefined, production)).toThrow(
      /add "unverified-sync-interval" to the `accept` option/,
    )
    expect(() => checkFsyncSettings(settings, development)).not.toThrow()
  })

  it("is rejected if one server does not report it, and accepting that hides no unsafe server", () => {
    const silent = { server: "n0", always: undefined }
    const accept = ["unverified-sync-interval"] as const
    expect(() => checkFsyncSettings([silent], production)).toThrow(
      /server n0: .*add "unverified-sync-interval" to the `accept` option/,
    )
    expect(() => checkFsyncSettings([silent], { ...production, accept })).not.toThrow()
    const lax = { server: "n1", always: false }
    expect(() => checkFsyncSettings([silent, lax], { ...production, accept })).toThrow(
      /server n1: .*"sync-interval"/,
    )
  })

  it("is read with each server's version, and production rejects any outdated server", async () => {
    const folder = mkdtempSync(join(tmpdir(), "lockstep-aged-"))
    onTestFinished(() => rmSync(folder, { recursive: true }))
    const configFile = join(folder, "nats.conf")
    writeFileSync(configFile, "jetstream { store_dir: $NATS_STORE }")
    await using plain = await startServer({ configFile })
    await using other = await openConnection({ servers: plain.url, name: "test" })
    // With this configuration nothing else replies on the subject, so the test can fake the servers' replies.
    const data = { config: { sync_always: true } }
    const servers = ["2.15.4", "2.14.7"].map((ver, i) =>
      JSON.stringify({ server: { name: `n${i}`, ver }, data }),
    )
    other.nats.subscribe("lockstep.settings", {
      callback: (_, request) => servers.forEach((answer) => void request.respond(answer)),
    })
    const accept = ["single-copy-log"] as const
    const refused = createGroup(other, wanted("aged", { ...production, accept }))
    await expect(refused).rejects.toThrow(ServerTooOld)
    await expect(refused).rejects.toThrow("nats-server 2.14.7 (n1) is too old")
    expect(await createGroup(other, wanted("aged"))).toMatchObject({ partitions: 2 })
  })

  it("is rejected if the stream acknowledges before it persists", async () => {
    await createGroup(connection, wanted("async"))
    const { config } = await (await jetstreamManager(connection.nats)).streams.info("LOG_async_0")
    const hasty = { ...config, persist_mode: "async" } as StreamConfig
    const accept = ["single-copy-log"] as const
    expect(() => checkLogConfig(hasty, { ...production, accept })).toThrow(/persist_mode is "async"/)
    expect(() => checkLogConfig(config, { ...production, accept })).not.toThrow()
  })
})
