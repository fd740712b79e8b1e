import { findFreePorts, startServer } from "@lockstep/nats"
import { type ActorContext, Command, connect, host, Query, Replicated, stateMachine } from "lockstep"
import { createGroup } from "lockstep/admin"
import { expect, it } from "vitest"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { serverConfig } from "../src/keys/server-config.ts"
import { keyFilePathOf } from "../src/manifest/manifest.ts"
import { readManifest } from "../src/manifest/read.ts"
import { LONG_POLL } from "./dev-project.ts"
import { Project } from "./program.ts"

function counterBy(step: number) {
  @Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
  class Counter {
    count = 0
    @Command() add(): number {
      return (this.count += step)
    }
    @Query() read(context: ActorContext): string {
      return `${this.count} for ${context.callerName}`
    }
  }
  return Counter
}

it("reports the status of a signed group from before its creation until it is down", async () => {
  const [port = 0] = await findFreePorts(1)
  const replicas = ["r0", "r1", "r2"]
  using project = new Project({
    "lockstep.yaml": JSON.stringify({
      group: "bank",
      actors: "actors.js",
      log: { copies: 1, servers: [{ name: "n0", host: "127.0.0.1", port }] },
      replicas: replicas.map((name) => ({ name, host: "127.0.0.1" })),
      callers: ["shop"],
    }),
  })
  const containing = (text: string) => expect.stringContaining(text)
  // The project has no actors.js, which must not keep an operator from seeing the status.
  const withoutClasses = expect.stringMatching(/^Showing only the groups that the manifest names.*\n$/)
  expect(await project.run("status", "--page", "--json")).toMatchObject({ code: 2, stdout: "" })
  expect((await project.run("status")).stderr).toContain("Next: lockstep keys")
  await project.run("keys")
  expect(await project.run("status")).toEqual({ code: 1, stdout: "", stderr: containing("Cannot use NATS") })

  const manifest = readManifest(project.path("lockstep.yaml"))
  const [config = ""] = manifest.log.servers.map((one) =>
    serverConfig(manifest, one, { store: project.path("log") }),
  )
  project.write("nats.conf", config)
  await using server = await startServer({ port, configFile: project.path("nats.conf") })
  expect(await project.run("status")).toEqual({
    code: 1,
    stdout: "",
    stderr: containing("Next: for a new group, run lockstep apply"),
  })

  const bank = {
    ...operatorConnectionOptionsOf(manifest),
    group: "bank",
    environment: "development",
  } as const
  const log = { copies: 1, maxBytes: 2 ** 26, maxEntryBytes: 2 ** 20 } as const
  await createGroup({ ...bank, signed: true, replicas, log, checkpointEveryBatches: 5 })
  const start = (replica: string, step: number) =>
    host({
      ...bank,
      replica,
      actors: [counterBy(step)],
      keyFile: keyFilePathOf(manifest, `replica-${replica}`, "key"),
    })
  await using _ = await start("r0", 1)
  await using r1 = await start("r1", 1)
  await using wrong = await start("r2", 2)
  const healthy = await project.run("status")
  expect(healthy).toEqual({
    code: 0,
    stdout: containing("bank: healthy"),
    stderr: withoutClasses,
  })
  expect(healthy.stdout).toMatch(/^r2 +0 +voter +ready .* of 64 MiB +n0 +1 of 1$/ms)

  using page = project.start("status", "--page")
  await expect.poll(() => page.output.stdout, LONG_POLL).toMatch(/^http:\/\/127\.0\.0\.1:\d+\/[\w-]{36}\/\n$/)
  expect(await (await fetch(page.output.stdout)).text()).toContain("<title>bank: healthy")
  const view = async ({ output }: typeof page, path: string, method = "GET") => {
    const url = new URL(path, output.stdout)
    return (await fetch(url, { method, headers: { origin: url.origin } })).text()
  }
  const call = "call?class=Counter&key=a&method=read"
  expect(await view(page, "classes")).toContain("/actors?class=Counter")
  expect(await view(page, "actor?class=Counter&key=a")).toMatch(/does not exist.*read-only/s)
  expect(await view(page, call, "POST")).toContain("read-only. Nothing was called")
  page.child.kill("SIGINT")
  expect((await page.ended).code).toBe(0)
  expect(await project.run("status", "--page", "--page-caller", "r0")).toMatchObject({
    code: 2,
    stderr: containing("--page-caller: shop"),
  })
  using calling = project.start("status", "--page", "--page-caller", "shop")
  await expect.poll(() => calling.output.stderr, LONG_POLL).toContain("calling as shop")
  expect(await view(calling, call, "POST")).toContain("&#34;0 for shop&#34;")

  using watch = project.start("status", "--watch", "--json")
  const overviews = () =>
    watch.output.stdout
      .split("\n")
      .slice(0, -1)
      .map((line) => JSON.parse(line))
  await expect
    .poll(() => overviews().at(-1), LONG_POLL)
    .toMatchObject({ health: "healthy", callsPerSecond: 0 })
  await using client = await connect({ ...bank, keyFile: keyFilePathOf(manifest, "caller-shop", "key") })
  const counter = client.actor(counterBy(1), "a")
  while (wrong.live) await counter.add()
  const diverged = await project.run("status")
  expect(diverged).toEqual({
    code: 5,
    stdout: containing("r2 is halted"),
    stderr: containing("replicas of group bank have diverged"),
  })
  await expect.poll(() => overviews().some(({ callsPerSecond }) => callsPerSecond > 0), LONG_POLL).toBe(true)

  const answers = [
    { replicas: ["r0", "r1"], text: "1" },
    { replicas: ["r2"], text: "2" },
  ]
  await expect
    .poll(() => overviews().at(-1).dissents.at(-1), LONG_POLL)
    .toMatchObject({ call: 'Counter("a").add', answers })

  expect(await view(calling, "actors?class=Counter")).toContain("1 actor")
  expect(await view(calling, "dissents")).toContain("Counter(&#34;a&#34;).add")

  await wrong.drain()
  expect(await project.run("status")).toEqual({
    code: 0,
    stdout: containing("degraded\n  r2 does not respond"),
    stderr: withoutClasses,
  })
  await r1.drain()
  expect(await project.run("status")).toMatchObject({
    code: 1,
    stdout: containing(
      "needs 2 votes (matching results from replicas) to complete a call, but only 1 of its replicas can vote",
    ),
  })
  await server.kill()
  await expect
    .poll(() => overviews().at(-1).problems, LONG_POLL)
    .toContainEqual(containing("the log cannot be read"))
  await server.restart()
  await expect.poll(() => overviews().at(-1).silent, LONG_POLL).toEqual(["r1", "r2"])
})
