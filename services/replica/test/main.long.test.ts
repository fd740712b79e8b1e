import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { pathToFileURL } from "node:url"
import { connect } from "lockstep"
import { createGroup } from "lockstep/admin"
import { type Server, startServer } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { beside, get, type Program, run } from "./program.ts"
import { Watch } from "./saved-clock.mjs"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })

const folder = mkdtempSync(join(tmpdir(), "lockstep-replica-"))
let server: Server
beforeAll(async () => {
  server = await startServer()
})
afterAll(async () => {
  await server.stop()
  rmSync(folder, { recursive: true })
})

/** Writes a module and returns its path. */
function module(name: string, text: string): string {
  const path = join(folder, name)
  writeFileSync(path, text)
  return path
}

function start(group: string, settings: Readonly<Record<string, string>> = {}): Program {
  return run({
    SERVERS: server.url,
    GROUP: group,
    REPLICA: "r0",
    CREATE_REPLICAS: "r0",
    MODULE: beside("actors.mjs"),
    ...settings,
  })
}

describe("the replica program", () => {
  it("drains on SIGINT and exits with 0", async () => {
    await using replica = start("drained")
    await Promise.all([replica.saw("started"), replica.saw("caught-up")])
    replica.kill("SIGINT")
    expect(await replica.ended).toBe(0)
    const said = [{ event: "draining", signal: "SIGINT" }, { event: "drained" }]
    expect(replica.lines.slice(-2)).toMatchObject(said)
  })

  it("drains and exits with 1 if its stdout is closed", async () => {
    const actors = pathToFileURL(beside("actors.mjs")).href
    const says = `setInterval(() => process.stdout.write('{"event":"again"}\\n'), 20)`
    await using replica = start("unheard", {
      MODULE: module("talkative.mjs", `${says}\nexport { actors } from "${actors}"`),
    })
    await replica.saw("started")
    replica.closeStdout()
    expect(await replica.ended).toBe(1)
  })

  it("drains if the IPC channel to its parent closes", async () => {
    await using replica = start("orphaned")
    await Promise.all([replica.saw("started"), replica.saw("caught-up")])
    replica.disconnect()
    expect(await replica.ended).toBe(0)
    expect(replica.lines.slice(-2)).toMatchObject([{ event: "draining" }, { event: "drained" }])
  })

  it("guards a clock that the actor module saved at load time", async () => {
    await using replica = start("saved", { MODULE: beside("saved-clock.mjs") })
    await replica.saw("started")
    await using client = await connect({ servers: server.url, group: "saved" })
    await expect(client.actor(Watch, "w").isRunning()).rejects.toThrow(/called process\.uptime/)
  })

  it("exits even if the actor module left a timer running", async () => {
    const actors = pathToFileURL(beside("actors.mjs")).href
    const restless = module("restless.mjs", `setInterval(() => {}, 1000)\nexport { actors } from "${actors}"`)
    await using replica = start("restless", { MODULE: restless })
    await replica.saw("started")
    replica.kill("SIGTERM")
    expect(await replica.ended).toBe(0)
    await using refused = start("restless", { MODULE: restless, REPLICA: "r9" })
    expect(await refused.ended).toBe(1)
  })

  it("halts, and fails its liveness check, if its log was deleted and recreated", async () => {
    await using first = await startServer()
    const settings = { SERVERS: first.url, CREATE_REPLICAS: "r0,r1" }
    await using r0 = start("forgotten", settings)
    const { health } = await r0.saw("started")
    const { seq: applied } = await r0.saw("caught-up")
    await first.stop()
    await using second = await startServer({ port: Number(new URL(first.url).port) })
    await using r1 = start("forgotten", { ...settings, SERVERS: second.url, REPLICA: "r1" })
    await r1.saw("started")
    expect(await r0.saw("halted")).toMatchObject({ partition: 0, reason: "log-recreated", applied })
    expect(await get(`${String(health)}/live`)).toMatchObject({
      status: 503,
      body: { live: false, partitions: [{ halted: { reason: "log-recreated" } }] },
    })
    r0.kill("SIGTERM")
    expect(await r0.ended).toBe(0)
  })
})

describe("the replica program waits", () => {
  it("for its server and then its group, says why, and joins", async () => {
    await using late = await startServer()
    await late.kill()
    await using replica = run({ SERVERS: late.url, REPLICA: "r0", MODULE: beside("actors.mjs") })
    const health = String((await replica.saw("group-waits"))["health"])
    const waitsFor = (reason: RegExp) => ({
      status: 503,
      body: { waiting: [{ group: "main", reason: expect.stringMatching(reason) }] },
    })
    expect(await get(`${health}/live`)).toMatchObject({ status: 200 })
    expect(await get(`${health}/ready`)).toMatchObject(waitsFor(/^LogUnavailable/))
    await late.restart()
    await expect
      .poll(() => get(`${health}/ready`), { timeout: 30_000 })
      .toMatchObject(waitsFor(/^UnknownGroup/))
    const log = { copies: 1, maxBytes: 1024 ** 3, maxEntryBytes: 1024 ** 2 } as const
    await createGroup({ servers: late.url, replicas: ["r0"], log, environment: "development" })
    await expect.poll(() => get(`${health}/ready`), { timeout: 30_000 }).toMatchObject({ status: 200 })
    expect(replica.lines.filter(({ event }) => event === "group-waits")).toHaveLength(2)
  })

  it("until SIGTERM, and then exits with 0", async () => {
    await using replica = start("absent", { CREATE_REPLICAS: "" })
    expect(await replica.saw("group-waits")).toMatchObject({ group: "absent" })
    replica.kill("SIGTERM")
    expect(await replica.ended).toBe(0)
  })
})

describe("the replica program exits with 1 and logs one line with the reason", () => {
  it.each<readonly [why: string, settings: () => Record<string, string>, error: RegExp]>([
    ["the address is not supported", () => ({ SERVERS: "ws://127.0.0.1:1" }), /^LogUnavailable: .*WebSocket/],
    [
      "a risk is unknown",
      () => ({ ACCEPT: "all" }),
      /invalid value "all"\. .* Valid values: single-copy-log, sync-interval, unver/,
    ],
    [
      "there is no module",
      () => ({ MODULE: "no.js" }),
      /^Module \/.*no\.js \(LOCKSTEP_MODULE\) does not exist/,
    ],
    [
      "the module exports no actors",
      () => ({ MODULE: module("a.mjs", "") }),
      /a\.mjs does not export an array of classes named `actors`/,
    ],
    [
      "the module's actors are not classes",
      () => ({ MODULE: module("b.mjs", "export const actors = [1]") }),
      /does not export an array of classes/,
    ],
    [
      "the module has a syntax error",
      () => ({ MODULE: module("c.mjs", "export nonsense") }),
      /Cannot load module .*c\.mjs .*: SyntaxE/,
    ],
    [
      "the module imports a missing package",
      () => ({ MODULE: module("d.mjs", "import 'no-one'") }),
      /Cannot load module .*: .*'no-one'/,
    ],
    [
      "the replica is not in the group",
      () => ({ REPLICA: "r9" }),
      /^Replica r9 is not in `create\.replicas` \(r0\)\. /,
    ],
    [
      "the replica name is invalid",
      () => ({ REPLICA: "r 9" }),
      /^Invalid replica id "r 9"\. Use 1 to 64 letters/,
    ],
  ])("if %s", async (_, settings, error) => {
    await using replica = start("refused", settings())
    expect(await replica.ended).toBe(1)
    expect(replica.lines).toHaveLength(1)
    expect(replica.lines[0]).toEqual({ time: expect.any(String), event: "failed", error: expect.any(String) })
    expect(replica.lines[0]?.["error"]).toMatch(error)
    expect(replica.lines[0]?.["error"]).not.toMatch(/Schema|Config\(|Effect|Fiber|Cause|\n\s*at |main\.js/)
  })
})
