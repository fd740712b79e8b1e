import { rmSync } from "node:fs"
import { expect, it } from "vitest"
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
