import { rmSync } from "node:fs"
import { GroupName } from "@lockstep/core"
import { openConnection, readHostedClasses } from "@lockstep/nats"
import { expect, it } from "vitest"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { counter, Deployed } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

const mode = 'stateMachine({ faults: 0, faultModel: "crash" })'

it("apply creates no group for a class that the replicas host in another, and a new disk does not forget it", async () => {
  await using group = new Deployed(counter({ mode }))
  const { project, supervisor } = group
  const { log, replicas } = await writeManifest(project)
  await group.render({
    log: { ...log, copies: 1, servers: log.servers.slice(0, 1) },
    replicas: replicas.slice(0, 1),
  })
  supervisor.start()
  await group.succeed("apply")

  project.write("actors.js", counter({ mode, version: 'version: 1, group: "vault"' }))
  await group.succeed("render", "systemd")
  supervisor.reload()
  const refusal = {
    code: 3,
    stderr: expect.stringContaining("moves the class Counter to group vault, but its data is in group bank"),
  }
  // The server may take a moment to load the new group's permissions.
  await expect.poll(() => project.run("apply", "--timeout", "10"), { timeout: 90_000 }).toMatchObject(refusal)

  await supervisor.stop("replica-r0")
  rmSync(project.path("data/bank/replica-r0"), { recursive: true })
  supervisor.start("replica-r0")
  await expect
    .poll(() => supervisor.output["replica-r0"], { timeout: 90_000 })
    .toContain("moves the class Counter to group vault")
}, 240_000)

it("a replica on a new disk knows of a class that has joined its group later, and the manifest can accept its move", async () => {
  const first = `class First { get() {} }
Command()(First.prototype, "get", Object.getOwnPropertyDescriptor(First.prototype, "get"))
Replicated({ name: "First", mode: ${mode} })(First)`
  const sourceOf = (actors: string, version = "version: 1") =>
    counter({ mode, version, before: first }).replace("[Counter]", actors)
  await using group = new Deployed(sourceOf("[First]"))
  const { project, supervisor } = group
  const { log, replicas } = await writeManifest(project)
  const small = {
    log: { ...log, copies: 1, servers: log.servers.slice(0, 1) },
    replicas: replicas.slice(0, 1),
  }
  const install = async (actors: string, { env = {}, isNewDisk = false } = {}) => {
    await supervisor.stop("replica-r0")
    project.write("actors.js", actors)
    await group.render({ ...small, env })
    supervisor.reload()
    if (isNewDisk) rmSync(project.path("data/bank/replica-r0"), { recursive: true })
    supervisor.start("replica-r0")
  }
  await group.render(small)
  supervisor.start()
  await group.succeed("apply")
  await install(sourceOf("[First, Counter]"))
  supervisor.start("truncation")
  const login = operatorConnectionOptionsOf(readManifest(project.path("lockstep.yaml")))
  await using operator = await openConnection({ ...login, name: "operator" })
  await expect
    .poll(() => readHostedClasses(operator, GroupName("bank")), { timeout: 90_000 })
    .toContain("Counter")

  const moved = sourceOf("[First, Counter]", 'group: "vault"')
  await install(moved, { isNewDisk: true })
  await expect
    .poll(() => supervisor.output["replica-r0"], { timeout: 90_000 })
    .toContain("moves the class Counter to group vault")

  await install(moved, { env: { LOCKSTEP_ACCEPT: "removed-class-data" } })
  await expect.poll(async () => (await group.survey()).replicas, { timeout: 90_000 }).toHaveLength(1)
}, 300_000)
