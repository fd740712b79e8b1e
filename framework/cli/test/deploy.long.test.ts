import { rmSync } from "node:fs"
import { findFreePorts } from "@lockstep/nats"
import { expect, it } from "vitest"
import { counter, Deployed, Load } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

/** A slow migration: ten million iterations per actor. */
const MIGRATED = {
  fields: "total = 0; proof = 0",
  add: "return (this.total += amount)",
  version: `version: 2, migrations: { 1: ({ value }) => {
    let proof = 1
    for (let i = 0; i < 1e7; i++) proof = Math.imul(proof, 31) ^ i
    return { total: value, proof }
  } }`,
}

it("fails no call during replacements, a refused build and an upgrade", { timeout: 800_000 }, async () => {
  await using group = new Deployed()
  const { project, supervisor } = group
  const manifest = await group.render({ partitions: 2 })
  const release = (await group.succeed("build")).trim()
  supervisor.start()
  expect(await group.succeed("apply")).toContain("create group bank")
  await using caller = await group.caller()
  await using load = new Load(caller.add)
  await load.round()

  // A replica dies. Its replacement first starts with the wrong build.
  await supervisor.stop("replica-r2", "SIGKILL")
  const replicas = manifest.replicas.map((one) => (one.name === "r2" ? { ...one, name: "r3" } : one))
  await group.render({ ...manifest, replicas })
  supervisor.reload()
  project.write("actors.js", counter({ add: "return 0" }))
  await supervisor.activate("r3", (await group.succeed("build")).trim())
  expect(await project.run("apply")).toMatchObject({
    code: 3,
    stdout: "",
    stderr: expect.stringContaining("r3 runs build"),
  })
  await load.round()
  project.write("actors.js", counter())
  await supervisor.activate("r3", release)
  expect(await group.succeed("apply")).toBe("change the voters: add r3, remove r2\n")

  // A server dies and loses its disk.
  await supervisor.stop("server-n1", "SIGKILL")
  rmSync(project.path("data/bank/server-n1"), { recursive: true })
  await load.round()
  supervisor.start("server-n1")
  expect(await group.succeed("apply")).toBe("")

  // A fourth server joins. The first one leaves while it runs, and hands over its copies.
  const [port, routePort] = await findFreePorts(2)
  const servers = [...manifest.log.servers, { name: "n3", host: "localhost", zone: "d", port, routePort }]
  await group.render({ ...manifest, replicas, log: { ...manifest.log, servers } })
  supervisor.reload()
  await writeManifest(project, { ...manifest, replicas, log: { ...manifest.log, servers: servers.slice(1) } })
  expect(await project.run("apply")).toMatchObject({
    code: 3,
    stderr: expect.stringContaining("server n0 is not in the manifest, and cannot be removed without n3"),
  })
  supervisor.start("server-n3")
  await expect
    .poll(() => project.run("apply", "--dry-run"), { timeout: 60_000 })
    .toMatchObject({ stdout: "remove server n0\n" })
  expect((await project.run("doctor")).stdout).toContain("server n0 is not in the manifest, but still counts")
  expect(await group.succeed("apply")).toBe("remove server n0\n")
  await supervisor.stop("server-n0")
  for (const { copies } of (await group.survey()).logs)
    expect(copies.map(({ server }) => server).toSorted()).toEqual(["n1", "n2", "n3"])

  // Upgrade to a build with an undeclared change of behaviour.
  using hiding = group.upgrade(
    counter({ add: "return (this.value += amount) + (this.value > 2 ? 0.5 : 0)" }),
    "--watch",
    "60",
  )
  expect(await hiding.ended).toMatchObject({
    code: 3,
    stderr: expect.stringMatching(
      /entry +\d+ of partition \d\n +actor +Counter "k\d-\d+"\n +method +add\n +voted +(\d+)\n +new +\1\.5\n/,
    ),
  })
  expect(group.restarts).toEqual([])

  // The refused code is still in the project's folder, but a restart does not run it.
  await supervisor.stop("replica-r0")
  supervisor.start("replica-r0")
  await group.succeed("apply")
  expect((await group.survey()).replicas.map((one) => one.release)).toEqual([release, release, release])

  using correct = group.upgrade(counter(MIGRATED))
  expect(await correct.ended).toMatchObject({ code: 0, stdout: expect.stringContaining("bank runs build") })
  await load.round()
  expect(group.restarts).toEqual(["r0", "r1", "r3"])
  expect(load.failures).toEqual([])
})
