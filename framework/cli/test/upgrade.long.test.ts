import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { counter, Deployed, Load } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

const refused = (text: string | RegExp) => ({ code: 3, stderr: expect.stringMatching(text) })

describe("a state-machine group", { timeout: 480_000 }, () => {
  const group = new Deployed()
  const { project, supervisor } = group
  const BONUS = counter({ add: "return (this.value += amount + 1)" })
  const NEW = counter({ add: "return (this.value += 1 * amount)" })
  let manifest: Awaited<ReturnType<typeof writeManifest>>
  beforeAll(async () => {
    manifest = await group.render()
    supervisor.start()
  }, 60_000)
  afterAll(() => group[Symbol.asyncDispose]())

  it("is created once, and not by a dry run", async () => {
    const step = "create group bank: partitions 1, copies 3, voters r0, r1, r2\n"
    expect(await group.succeed("apply", "--dry-run")).toBe(step)
    expect(await group.succeed("apply")).toBe(step)
    expect(await group.succeed("apply")).toBe("")
  })

  it("rejects an impossible change before the first step, and lets its log grow", async () => {
    const log = { ...manifest.log, maxBytes: "128MiB" }
    const renamed = log.servers.map((one) => ({ ...one, name: one.name.replace("2", "3") }))
    for (const [change, why] of [
      [{ log: { ...log, maxBytes: "32MiB" } }, "this setting cannot be lowered"],
      [{ log: { ...log, servers: renamed } }, "cannot be removed without n3"],
      [
        { replicas: [...manifest.replicas, { name: "r3", host: "localhost", zone: "d" }] },
        "r3 does not respond",
      ],
    ] as const) {
      await writeManifest(project, { ...manifest, log, ...change })
      expect(await project.run("apply", "--timeout", "1")).toMatchObject(refused(why))
    }
    await writeManifest(project, { ...manifest, log })
    expect(await group.succeed("apply")).toBe("grow the log: maxBytes from 67108864 to 134217728\n")
    expect((await group.survey()).logs).toMatchObject([{ bytesMax: 134_217_728 }])
  })

  it("is not upgraded without calls to compare, nor to new fields without a new version", async () => {
    expect(await group.upgrade(BONUS).ended).toMatchObject(refused("only 0 calls could be compared"))
    const forgotten = counter({ fields: "value = 0; notes = []" })
    expect(await group.upgrade(forgotten).ended).toMatchObject(refused("also has `notes`"))
  })

  it("blocks an upgrade that changes a past call's result, unless the change is accepted", async () => {
    await using caller = await group.caller()
    await caller.add("ada")
    expect(await group.upgrade(BONUS, "--watch", "0", "--old", "actors.js").ended).toMatchObject(
      refused("--old is not the code that the replicas run"),
    )
    expect(await group.upgrade(BONUS).ended).toMatchObject(
      refused(/"ada"\s+method +add\s+voted +1\s+new +2\n/),
    )
    expect(await group.upgrade(BONUS, "--accept", "Counter.add", "--dry-run").ended).toMatchObject({
      code: 0,
      stdout: expect.stringContaining("1 of 1 differ (accepted)\nrestart r0\n"),
    })
    expect(group.restarts).toEqual([])
  })

  it("blocks an upgrade whose code never ends a past call", async () => {
    await writeManifest(project, {
      ...manifest,
      log: { ...manifest.log, maxBytes: "128MiB" },
      watchdogCpuMsMax: 300,
    })
    expect(await group.upgrade(counter({ add: "for (;;);" })).ended).toMatchObject(
      refused(
        /Counter.add on actor "ada" took more than 300 ms of CPU time. Nothing was changed.\n +at .*add /,
      ),
    )
    await writeManifest(project, { ...manifest, log: { ...manifest.log, maxBytes: "128MiB" } })
  })

  it("stops an upgrade if the restart command fails", async () => {
    const { ended } = group.upgrade(NEW, "--restart", "exit 7 # {replica}", "--no-surge")
    expect(await ended).toMatchObject({
      code: 4,
      stderr: expect.stringMatching(/restart command for r0 exited with 7[^]*run the same command again/),
    })
    expect((await group.survey()).rosters).toMatchObject([{ epoch: 1 }]) // no temporary voter joined
  })

  it("loses at most one replica to a build that never becomes ready, and rolls back", async () => {
    await using caller = await group.caller()
    const old = (await group.survey()).replicas[0]?.build
    const broken = counter({ before: "if (process.env.LOCKSTEP_REPLICA) throw new Error('not here')" })
    expect(await group.upgrade(broken, "--timeout", "6").ended).toMatchObject({
      code: 4,
      stderr: expect.stringMatching(`without the temporary voter.*not here[^]*Build ${old} is serving calls`),
    })
    expect(await caller.add("ada")).toBe(2)
    expect(await group.upgrade(counter()).ended).toMatchObject({
      code: 0,
      stdout: expect.stringContaining(`bank runs build ${old}`),
    })
    expect(new Set(group.restarts)).toEqual(new Set(["r0"]))
  })

  it("admits a replacement that runs new code through upgrade, which apply names", async () => {
    await using caller = await group.caller()
    await supervisor.stop("replica-r2", "SIGKILL")
    project.write("actors.js", NEW)
    const replicas = manifest.replicas.map((one) => (one.name === "r2" ? { ...one, name: "r3" } : one))
    await group.render({ ...manifest, log: { ...manifest.log, maxBytes: "128MiB" }, replicas })
    supervisor.reload()
    expect(await group.upgrade(NEW).ended).toMatchObject(refused("run lockstep apply, then lockstep upgrade"))
    supervisor.start("replica-r3")
    expect(await project.run("apply")).toMatchObject(refused(/r3 runs build[^]*run lockstep upgrade instead/))
    await using load = new Load(caller.add)
    expect(await group.upgrade(NEW, "--watch", "1").ended).toMatchObject({
      code: 0,
      stdout: expect.stringContaining("change the voters: add r3, remove r2\nrestart r0\nrestart r1\n"),
    })
    expect((await group.survey()).rosters).toMatchObject([{ voters: ["r0", "r1", "r3"] }])
    expect(load.failures).toEqual([])
  })
})

it(
  "reports that primary-backup has no upgrade gate, and restarts the primary last",
  { timeout: 480_000 },
  async () => {
    const mode = 'primaryBackup({ replication: "synchronous" })'
    await using group = new Deployed(counter({ mode }))
    await group.render()
    group.supervisor.start()
    await group.succeed("apply")
    await using caller = await group.caller()
    await using load = new Load(caller.add)
    const primary = (await group.survey()).replicas[0]?.partitions[0]?.term?.primary
    using misreading = group.upgrade(counter({ mode, fields: "value = 0; fee = 2" }), "--watch", "0")
    expect(await misreading.ended).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(/Counter.*`fee` was added.*version to 2/),
    })
    expect(group.restarts).toEqual([])
    using upgrade = group.upgrade(counter({ mode, add: "return (this.value += 1 * amount)" }))
    expect(await upgrade.ended).toMatchObject({
      code: 0,
      stderr: expect.stringContaining("Skipping the comparison of the old and new code"),
    })
    await load.round()
    expect(group.restarts.slice(2)).toEqual([primary])
    expect(load.failures).toEqual([])
  },
)
