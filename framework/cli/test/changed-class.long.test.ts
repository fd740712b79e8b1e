import { expect, it } from "vitest"
import { counterFiles, startDev } from "./dev-project.ts"
import { Project } from "./program.ts"

const PRIMARY = 'primaryBackup({ replication: "synchronous" })'
const LEADERLESS = "leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() })"

it.each([
  [PRIMARY, "fee = 2; count = ", "`fee` was added"],
  ["multiMaster({ conflicts: crdt() })", "total = ", "removes `count`"],
  [LEADERLESS, "count = 1", "`count` has a different default value"],
])("dev keeps the old code if an edit would misread stored actors: %s", async (mode, edit, reason) => {
  const files = counterFiles(mode)
  using project = new Project(files)
  await using dev = await startDev(project)
  expect(await dev.counter.add()).toBe(1)
  project.write("actors.ts", files["actors.ts"].replace("count = ", edit))
  await dev.waitForOutput("the old code is still running")
  await dev.waitForOutput(reason)
  expect(await dev.counter.add()).toBe(2)
})
