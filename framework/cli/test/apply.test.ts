import { openConnection } from "@lockstep/nats"
import { expect, it } from "vitest"
import { findEvidenceOfGroup } from "../src/apply/lost-log.ts"
import { REPLICAS, startClosed } from "./closed.ts"
import { Project } from "./program.ts"
import { ACTORS, writeManifest } from "./supervisor.ts"

it.each([
  [["apply"], { replicas: [{ name: "r0", host: "localhost" }] }, "Counter needs 3 replicas"],
  [["apply", "--timeout=-1"], {}, "a whole number from 0"],
  [["upgrade", "--accept", "add"], {}, "use the form Counter.method"],
  [["upgrade", "--restart", "echo {host}"], {}, "a different command for each replica"],
])("rejects %j before contacting a server", { timeout: 30_000 }, async (args, changes, why) => {
  using project = new Project({ "actors.js": ACTORS })
  await writeManifest(project, changes)
  expect(await project.run(...args)).toEqual({ code: 2, stdout: "", stderr: expect.stringContaining(why) })
})

it("does not take silent replicas for a new group where no record of groups can be kept", async () => {
  await using servers = await startClosed()
  await using connection = await openConnection(servers.as("operator"))
  const deployment = { connection, manifest: servers.manifest, names: REPLICAS, timeoutMs: 200 }
  const withoutRecord = { ...deployment, manifest: { ...servers.manifest, keys: "unwritable" } }
  await Promise.all([
    expect(findEvidenceOfGroup(deployment)).resolves.toBeUndefined(),
    expect(findEvidenceOfGroup(withoutRecord)).rejects.toThrow("No answer came from r0, r1, r2"),
  ])
})
