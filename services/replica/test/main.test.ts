import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { pathToFileURL } from "node:url"
import { Command, connect, Replicated, stateMachine } from "lockstep"
import { startServer } from "lockstep/develop"
import { describe, expect, it, vi } from "vitest"
import { beside, get, run } from "./program.ts"

vi.setConfig({ testTimeout: 60_000 })

/** The caller's declaration of the class in actors.mjs. */
@Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })
class Counter {
  value = 0

  @Command()
  add(amount: number): number {
    this.value += amount
    return this.value
  }

  @Command()
  fail(): void {}
}

describe("the replica program", () => {
  it("creates its group, serves calls, reports its health, and drains on SIGTERM", async () => {
    await using server = await startServer()
    await using replica = run({
      SERVERS: server.url,
      GROUP: "healthy",
      REPLICA: "r0",
      CREATE_REPLICAS: "r0",
      CREATE_PARTITIONS: "2",
      MODULE: beside("actors.mjs"),
    })
    const { health, group } = await replica.saw("started")
    expect(group).toBe("healthy")
    await using client = await connect({ servers: server.url, group: "healthy" })
    expect(await client.actor(Counter, "c").add(2)).toBe(2)
    expect(await get(`${String(health)}/live`)).toMatchObject({ status: 200 })
    expect(await get(`${String(health)}/ready`)).toMatchObject({ status: 200, body: { caughtUp: true } })
    const { status, body } = await get(`${String(health)}/status`)
    expect([status, body]).toMatchObject([200, { replica: "r0", group: "healthy", live: true }])
    expect(JSON.stringify(body)).toMatch(/"applied":3,"chain":"[0-9a-f]{64}".*"executed":1/)
    expect(await get(`${String(health)}/elsewhere`)).toMatchObject({ status: 404 })
    replica.kill("SIGTERM")
    expect(await replica.ended).toBe(0)
    const said = [{ event: "draining", signal: "SIGTERM" }, { event: "drained" }]
    expect(replica.lines.slice(-2)).toMatchObject(said)
    for (const { time } of replica.lines) expect(new Date(time).toISOString()).toBe(time)
  })

  it("counts repeated actor exceptions instead of logging each one", async () => {
    await using server = await startServer()
    await using replica = run({
      SERVERS: server.url,
      REPLICA: "r0",
      CREATE_REPLICAS: "r0",
      MODULE: beside("actors.mjs"),
    })
    await replica.saw("started")
    await using client = await connect({ servers: server.url })
    const calls = Array.from({ length: 100 }, (_, i) => client.actor(Counter, `c${i}`).fail())
    expect(new Set((await Promise.allSettled(calls)).map(({ status }) => status))).toEqual(
      new Set(["rejected"]),
    )
    replica.kill("SIGTERM")
    expect(await replica.ended).toBe(0)
    const told = replica.lines.filter(({ event }) => event === "actor-threw")
    expect(told).toHaveLength(11)
    expect(told.at(-1)).toMatchObject({ target: "Counter/fail", repeated: 90 })
  })

  it("exits with 0 on SIGTERM even if its log reader is stalled", async () => {
    const folder = mkdtempSync(join(tmpdir(), "lockstep-stalled-"))
    const module = join(folder, "talkative.mjs")
    const actors = JSON.stringify(pathToFileURL(beside("actors.mjs")).href)
    const line = `JSON.stringify({ event: "again", text: "x".repeat(200_000) }) + "\\n"`
    writeFileSync(
      module,
      `setInterval(() => process.stdout.write(${line}), 20); export { actors } from ${actors}`,
    )
    await using server = await startServer()
    await using replica = run({
      SERVERS: server.url,
      REPLICA: "r0",
      CREATE_REPLICAS: "r0",
      MODULE: module,
    })
    await replica.saw("started")
    replica.stall()
    await sleep(200) // until the pipe is full
    replica.kill("SIGTERM")
    expect(await replica.exited).toBe(0)
    rmSync(folder, { recursive: true })
  })

  it("exits with 1 and logs the reason if nothing is configured", async () => {
    await using replica = run({})
    expect(await replica.ended).toBe(1)
    expect(replica.lines).toEqual([
      {
        time: expect.any(String),
        event: "failed",
        error: expect.stringMatching(
          /^WrongSetting: LOCKSTEP_SERVERS is not set\. Expected a comma-separated list of NATS/,
        ),
      },
    ])
  })
})
