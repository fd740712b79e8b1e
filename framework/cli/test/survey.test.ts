import { readFileSync } from "node:fs"
import { join } from "node:path"
import { startServer } from "@lockstep/nats"
import { Command, connect, host, Replicated, stateMachine } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"
import { survey } from "../../operator/src/readers/status/survey.ts"
import { Project } from "./program.ts"

@Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Counter {
  count = 0
  @Command() add(): number {
    return ++this.count
  }
}

it("collects the state of replicas and logs, and lists replicas that do not reply", async () => {
  using project = new Project()
  await using group = await develop([Counter])
  const { servers } = group
  await group.hosts[2]?.drain()
  const settings = { standby: true, drainMs: 7, dataDir: project.path("r3") }
  await using _ = await host({ servers, actors: [Counter], replica: "r3", ...settings })
  await using client = await connect({ servers })
  await client.actor(Counter, "a").add()
  const voter = { clockAheadMs: 0, drainMs: 10_000, partitions: [{ role: "voter", executed: 1 }] }
  expect(await survey({ servers, group: "main", patienceMs: 1000 })).toMatchObject({
    replicas: [voter, voter, { replica: "r3", drainMs: 7, disk: { freeBytes: expect.any(Number) } }],
    silent: ["r2"],
    logs: [{ bytesMax: 2 ** 30, copiesWanted: 1, copies: [{ isLeader: true, isCurrent: true }] }],
  })
})

it("lists a replica without access to the status subjects as silent, and causes no `forbidden` event", async () => {
  const config = readFileSync(join(import.meta.dirname, "../../../infra/nats/development.conf"), "utf8")
  const user = '{ user: r0, password: r0, permissions: { subscribe: { deny: ["status.*"] } } }'
  using project = new Project({
    "nats.conf": config
      .replace("users: [", `users: [${user}, `)
      .replace("jetstream {", "jetstream {\nstore_dir: $NATS_STORE"),
  })
  await using server = await startServer({ configFile: project.path("nats.conf") })
  const events: Array<string> = []
  const replicas = ["r0", "r1", "r2"]
  await using _ = await host({
    servers: server.url,
    user: "r0",
    password: "r0",
    actors: [Counter],
    replica: "r0",
    create: { replicas },
    onEvent: ({ event }) => void events.push(event),
  })
  expect((await survey({ servers: server.url, group: "main", patienceMs: 300 })).silent).toEqual(replicas)
  expect(events).not.toContain("forbidden")
})
