import { expect, it } from "vitest"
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
