import { fileURLToPath } from "node:url"
import { openConnection, startCluster } from "@lockstep/nats"
import { createGroup } from "lockstep/admin"
import { describe, expect, it } from "vitest"
import { beside, run } from "../../services/replica/test/program.ts"

describe("the replica program on a three-server cluster", () => {
  it("exits with 0 on SIGTERM while it is still waiting for its log", async () => {
    await using cluster = await startCluster()
    const [first = ""] = cluster.urls
    const onlooker = await openConnection({ servers: first, name: "onlooker" })
    const asks = new Promise((resolve) => onlooker.subscribe("$JS.API.>", resolve))
    await Promise.all(cluster.servers.slice(1).map((other) => other.kill("SIGKILL")))
    await using replica = run({ SERVERS: first, REPLICA: "r0", MODULE: beside("actors.mjs") })
    await asks
    await onlooker.close()
    replica.kill("SIGTERM")
    expect(await replica.ended).toBe(0)
  })

  it("logs that the servers deny it permission to publish", async () => {
    const configFile = fileURLToPath(new URL("../../infra/nats/production.conf", import.meta.url))
    const env = Object.fromEntries(
      ["R0", "R1", "R2", "CLIENT", "CONTROLLER"].map((user) => [`NATS_PASSWORD_${user}`, "secret"]),
    )
    await using cluster = await startCluster({ configFile, env })
    await createGroup({
      servers: cluster.urls,
      user: "controller",
      password: "secret",
      replicas: ["r0", "r1"],
      log: { copies: 3, maxBytes: 1024 ** 2, maxEntryBytes: 1024 ** 2 },
      environment: "development",
    })
    // As if r1's settings had been copied without changing the user.
    await using replica = run({
      SERVERS: cluster.urls.join(),
      REPLICA: "r0",
      MODULE: beside("actors.mjs"),
      USER: "r1",
      PASSWORD: "secret",
    })
    expect(await replica.saw("forbidden")).toMatchObject({ detail: expect.stringMatching(/\.r0/) })
  })
})
