import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { Project } from "./program.ts"
import { ACTORS, writeManifest } from "./supervisor.ts"

describe("in a project whose lockstep dev has stopped", { timeout: 60_000 }, () => {
  const project = new Project({ "actors.js": ACTORS, "rows.jsonl": "", ".lockstep/actors/log/jetstream": "" })
  beforeAll(async () => void (await writeManifest(project)))
  afterAll(() => project[Symbol.dispose]())

  it.each([
    "import rows.jsonl",
    "edit Counter ada value=1",
    "dead-letters drop --all",
    "runs resume --state suspended",
    "skip",
    "restore backup --replace",
  ])("%s reaches no deployment without --manifest", async (command) => {
    expect(await project.run(...command.split(" "))).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/Nothing was sent\.\s+Next: .*pass --manifest lockstep\.yaml/),
    })
  })

  // The project has no keys, so a command that turns to the deployment misses the operator's.
  it.each(["import rows.jsonl --manifest lockstep.yaml", "export Counter"])(
    "%s turns to the deployment",
    async (command) => {
      expect((await project.run(...command.split(" "))).stderr).toContain("operator.key")
    },
  )
})
