import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { counter, Deployed } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

const ACTORS = counter({
  before: "const BONUS = Number(process.env.BONUS ?? 0)",
  add: "return (this.value += amount + BONUS)",
  mode: 'stateMachine({ faults: 0, faultModel: "crash" })',
})
const soon = { timeout: 120_000 }

describe("a state machine whose results depend on the manifest's env", { timeout: 300_000 }, () => {
  const group = new Deployed(ACTORS)
  const { project, supervisor } = group
  let manifest: object

  async function install(env: object): Promise<void> {
    await writeManifest(project, { ...manifest, env })
    await group.succeed("render", "systemd")
  }

  async function crash(): Promise<void> {
    await supervisor.stop("replica-r0", "SIGKILL")
    supervisor.start("replica-r0")
  }

  beforeAll(async () => {
    const { log, replicas } = await writeManifest(project)
    project.write("keys/TOKEN.secret", "the-first-token")
    manifest = await group.render({
      log: { ...log, copies: 1, servers: log.servers.slice(0, 1) },
      replicas: replicas.slice(0, 1),
      env: { BONUS: "1" },
      secrets: ["TOKEN"],
    })
    supervisor.start()
    await group.succeed("apply")
  }, 120_000)
  afterAll(() => group[Symbol.asyncDispose]())

  it("replays nothing with another value after a crash, and names the variable to put back", async () => {
    await using caller = await group.caller()
    expect(await caller.add("ada")).toBe(2)
    await install({ BONUS: "100" })
    await crash()
    await expect
      .poll(() => supervisor.output["replica-r0"], soon)
      .toMatch(/"waits".*put BONUS back as before/)
    expect((await group.survey()).replicas[0]?.partitions[0]?.waits).toContain("put BONUS back")

    // Neither a secret nor a setting of the process is part of the build.
    project.write("keys/TOKEN.secret", "the-second-token")
    await install({ BONUS: "1", NODE_OPTIONS: "--max-old-space-size=512" })
    await crash()
    expect(await caller.add("ada")).toBe(4)
  })

  it("gets another value from an upgrade, and keeps its earlier results", async () => {
    await install({ BONUS: "100" })
    expect(await group.upgrade(ACTORS, "--min-calls", "0").ended).toMatchObject({ code: 0 })
    expect(group.restarts).toEqual(["r0"])
    await using caller = await group.caller()
    expect(await caller.add("ada")).toBe(105)
  })

  it("leaves the variables that LOCKSTEP_BUILD_ENV does not name out of the build", async () => {
    await install({ BONUS: "100", LOCKSTEP_BUILD_ENV: "none" })
    expect(await group.upgrade(ACTORS, "--min-calls", "0").ended).toMatchObject({ code: 0 })
    await install({ BONUS: "100", REGION: "north", LOCKSTEP_BUILD_ENV: "none" })
    await using caller = await group.caller()
    expect(await caller.add("ada")).toBe(206)
    await crash()
    expect(await caller.add("ada")).toBe(307)
  })
})
