import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { type Server, startServer } from "@lockstep/nats"
import { openConnection, updateStream } from "@lockstep/nats"
import { connect, type Host, host, LogUnavailable, stateMachine } from "lockstep"
import { truncateLogs } from "lockstep/admin"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { Book } from "../../runtime/test/actors.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const REPLICAS = ["r0", "r1", "r2"]

/** The permissions that `truncateLogs` is documented to need. The user `reader` has only the first two. */
const NEEDED = [
  "$JS.API.STREAM.PURGE.*",
  "$JS.API.STREAM.INFO.*",
  "$JS.API.CONSUMER.CREATE.*.*",
  "$JS.API.CONSUMER.DELETE.*.*",
  "$JS.FC.>",
]
const user = (name: string, publish: ReadonlyArray<string>): string =>
  `{ user: ${name}, password: secret, permissions: { publish: ${JSON.stringify(publish)}, subscribe: "_INBOX.>" } }`
const CONFIG = `no_auth_user: all
jetstream { store_dir: $NATS_STORE, sync_interval: always }
accounts { LOCKSTEP { jetstream: enabled, users: [
  { user: all, password: secret }
  ${user("operator", NEEDED)}
  ${user("reader", NEEDED.slice(0, 2))}
] } }`

describe("truncateLogs", () => {
  let server: Server
  let hosts: ReadonlyArray<Host> = []
  const folder = mkdtempSync(join(tmpdir(), "lockstep-truncate-"))
  beforeAll(async () => {
    const configFile = join(folder, "nats.conf")
    writeFileSync(configFile, CONFIG)
    server = await startServer({ configFile })
    const options = { servers: server.url, actors: [Book] }
    hosts = await Promise.all(
      REPLICAS.map((replica) =>
        host({
          ...options,
          replica,
          dataDir: join(folder, replica),
          create: { replicas: REPLICAS, checkpointEveryBatches: 50 },
        }),
      ),
    )
    await using client = await connect(options)
    // More data than a server delivers without flow-control replies.
    for (let i = 0; i < 200; i++) await client.actor(Book, "a").write("x".repeat(20_000))
  })
  afterAll(async () => {
    await Promise.all(hosts.map((each) => each.drain()))
    await server.stop()
    rmSync(folder, { recursive: true })
  })
  const truncate = (name: string, marginEntries = 10) =>
    truncateLogs({ servers: server.url, user: name, password: "secret", mode, marginEntries })

  it("needs only the documented permissions, also for a log of an earlier version", async () => {
    const [first] = await truncate("operator", 50)
    expect(first?.firstSeq).toBeGreaterThan(1)
    await using connection = await openConnection({ servers: server.url, name: "test" })
    await updateStream(connection, "LOG_main_0", (config) => ({
      ...config,
      metadata: { ...config.metadata, "lockstep.semantics": "4" },
    }))
    expect(await truncate("operator")).toMatchObject([
      { firstSeq: first?.firstSeq, obstacle: expect.stringContaining("too few replicas") },
    ])
    const [searched] = await truncate("all", 30)
    expect(searched?.firstSeq).toBeGreaterThan(first?.firstSeq ?? NaN)
    await Promise.all(hosts.map((each) => each.drain()))
    hosts = await Promise.all(
      REPLICAS.map((replica) =>
        host({ servers: server.url, actors: [Book], replica, dataDir: join(folder, replica) }),
      ),
    )
    await expect
      .poll(async () => (await truncate("operator"))[0]?.firstSeq)
      .toBeGreaterThan(searched?.firstSeq ?? NaN)
  })

  it("rejects if it may not read the log", async () => {
    await expect(truncate("reader")).rejects.toThrow(LogUnavailable)
  })

  it("rejects a negative margin, which would remove unexecuted entries", async () => {
    await expect(truncate("operator", -1)).rejects.toThrow(
      "The truncation margin (the number of extra log entries to keep) must be a non-negative integer; got -1",
    )
    const options = { servers: server.url, actors: [Book], replica: "r0" }
    await expect(host({ ...options, truncateMarginEntries: -1 })).rejects.toThrow(TypeError)
  })
})
