import { spawnSync } from "node:child_process"
import { chmodSync, readFileSync } from "node:fs"
import { findFreePorts } from "@lockstep/nats"
import { Command, connect, Replicated, stateMachine } from "lockstep"
import { createGroup } from "lockstep/admin"
import { afterAll, describe, expect, it } from "vitest"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { REPLICA_READINESS_COMMAND } from "../src/render/image.ts"
import { serverReadinessCommand } from "../src/render/server-readiness.ts"
import { survey } from "../../operator/src/readers/status/survey.ts"
import { Project } from "./program.ts"
import { ACTORS, Supervisor, writeManifest } from "./supervisor.ts"

@Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Counter {
  value = 0

  @Command()
  add(amount: number, _ballast: string): number {
    return (this.value += amount)
  }
}

const LONG_POLL = { timeout: 90_000, interval: 500 }
const project = new Project({ "actors.js": ACTORS.replace("add(amount)", "add(amount, _ballast)") })
const supervisor = new Supervisor(project.path("deploy"))
const { replicas } = await writeManifest(project, { data: 'da ta "%h" $HOME' })
const operator = () => ({
  ...operatorConnectionOptionsOf(readManifest(project.path("lockstep.yaml"))),
  group: "bank",
})
const caller = () => connect({ ...operator(), keyFile: project.path("keys/caller-shop.key") })
const doctor = () => project.run("doctor")
const edit = (path: string, from: RegExp, to: string) =>
  project.write(path, readFileSync(project.path(path), "utf8").replace(from, to))

async function ready({ healthPort }: (typeof replicas)[number]): Promise<void> {
  await expect
    .poll(async () => (await fetch(`http://127.0.0.1:${healthPort}/ready`)).status, LONG_POLL)
    .toBe(200)
  const env = { LOCKSTEP_HEALTH_PORT: String(healthPort) }
  await expect
    .poll(() => spawnSync(process.execPath, REPLICA_READINESS_COMMAND.slice(1), { env }).status, LONG_POLL)
    .toBe(0)
}

afterAll(async () => {
  await supervisor[Symbol.asyncDispose]()
  project[Symbol.dispose]()
})

describe("a group of rendered units, step by step", () => {
  it("starts all units at once, before the group is created", async () => {
    expect(await project.run("keys")).toMatchObject({ code: 0 })
    expect(await project.run("render", "systemd")).toMatchObject({ code: 0 })
    supervisor.start()
    await expect.poll(() => supervisor.output["replica-r0"], LONG_POLL).toContain("UnknownGroup")
    const log = { copies: 3, maxBytes: 8 * 1024 ** 2, maxEntryBytes: 256 * 1024 } as const
    await createGroup({ ...operator(), replicas: replicas.map(({ name }) => name), log, signed: true })
    for (const replica of replicas) await ready(replica)
    await expect
      .poll(doctor, LONG_POLL)
      .toEqual({ code: 0, stdout: expect.stringMatching(/^(ok .+\n){15}$/), stderr: "" })
  })

  it("exposes no secret in process arguments, environment or logs", () => {
    const pids = Object.keys(supervisor.output).map((name) => supervisor.process(name).pid)
    const { stdout } = spawnSync("ps", ["eww", "-p", pids.join(",")], { encoding: "utf8" })
    expect(stdout).toContain("LOCKSTEP_KEY_FILE")
    expect(stdout + JSON.stringify(supervisor.output)).not.toMatch(/\bSU[A-Z2-7]{56}|PRIVATE KEY/)
  })

  it("truncates its log", async () => {
    await using client = await caller()
    for (let i = 0; i < 50; i++) await client.actor(Counter, "large").add(1, "x".repeat(100_000))
    const firstSeq = async () => (await survey(operator())).logs[0]?.firstSeq
    expect(await firstSeq()).toBe(1)
    supervisor.start("truncation")
    await expect.poll(firstSeq, LONG_POLL).toBeGreaterThan(1)
    expect(await supervisor.stop("truncation")).toBe(0)
  })

  it("truncates it also with classes that do not know the group", async () => {
    const log = async () => (await survey(operator())).logs[0] ?? { firstSeq: 0, bytes: 0 }
    const { firstSeq } = await log()
    await using client = await caller()
    for (let { bytes } = await log(); bytes < 5_000_000; bytes += 100_000)
      await client.actor(Counter, "large").add(1, "x".repeat(100_000))
    project.write("other.js", ACTORS.replace('name: "Counter"', 'name: "Other", group: "other"'))
    using _ = project.start("truncate", "--actors", "other.js")
    await expect.poll(async () => (await log()).firstSeq, LONG_POLL).toBeGreaterThan(firstSeq)
  })

  it("serves calls throughout a rolling restart that waits for readiness", async () => {
    await using client = await caller()
    for (const [i, replica] of replicas.entries()) {
      expect(await supervisor.stop(`replica-${replica.name}`)).toBe(0)
      // needs the vote of the previously restarted replica
      expect(await client.actor(Counter, "rolled").add(1, "")).toBe(i + 1)
      supervisor.start()
      await ready(replica)
    }
  })

  it("fails the doctor while a copy of the log is not current", async () => {
    await supervisor.stop("server-n2")
    const stdout = expect.stringMatching(
      /server n2 does not respond.*2 of 3 copies of the log of partition 0 are up to date/s,
    )
    await expect.poll(doctor, LONG_POLL).toMatchObject({ code: 1, stdout })
  })

  it("passes a server's container readiness probe only after the server has caught up", async () => {
    await using client = await caller()
    for (let i = 0; i < 20; i++) await client.actor(Counter, "large").add(1, "x".repeat(100_000))
    const [{ logs }, [port]] = [await survey(operator()), await findFreePorts(1)]
    const ask = (path: string) => fetch(`http://127.0.0.1:${port}/${path}`)
    edit("deploy/localhost/server-n2.conf", /\{/, `{ "http": "127.0.0.1:${port}",`)
    supervisor.start()
    const probe = () =>
      spawnSync("sh", serverReadinessCommand(`127.0.0.1:${port}`).slice(1), {
        env: { PATH: process.env["PATH"] },
      }).status
    await expect.poll(probe, { ...LONG_POLL, interval: 5 }).toBe(0)
    const [, held] = /"last_seq": ?(\d+)/.exec(await (await ask("jsz?streams=true")).text()) ?? []
    expect(Number(held)).toBeGreaterThanOrEqual(logs[0]?.lastSeq ?? Number.NaN)
  })

  it("fails the doctor after unsafe manual changes", async () => {
    await supervisor.stop("server-n2")
    edit("deploy/localhost/server-n2.conf", /"always"/, '"2m", "max_file_store": 33554432')
    edit("deploy/localhost/lockstep-bank-replica-r0.service", /TimeoutStopSec=\d+/, "TimeoutStopSec=10")
    chmodSync(project.path("keys/caller-shop.key"), 0o644)
    supervisor.start()
    await supervisor.stop("replica-r1")
    const findings = [
      "caller-shop.key has mode 644",
      "n2 acknowledges",
      "ok +copies",
      "r1 does not respond",
      "n2 has a storage limit of 32 MiB",
      "sends SIGKILL after 10 s",
    ]
    await expect
      .poll(doctor, LONG_POLL)
      .toMatchObject({ code: 1, stdout: expect.stringMatching(new RegExp(findings.join(".*"), "s")) })
  })
})
