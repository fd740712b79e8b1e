import { expect, it } from "vitest"
import { counterFiles, startDev } from "./dev-project.ts"
import { Project } from "./program.ts"

const PRIMARY = 'primaryBackup({ replication: "synchronous" })'
const LEADERLESS = "leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() })"

it.each([
  [PRIMARY, "fee = 2; count = ", "`fee` is new"],
  ["multiMaster({ conflicts: crdt() })", "total = ", "`count` is gone"],
  [LEADERLESS, "count = 1", "`count` has another default"],
])("dev keeps the old code if an edit would misread stored actors: %s", async (mode, edit, reason) => {
  const files = counterFiles(mode)
  using project = new Project(files)
  await using dev = await startDev(project)
  expect(await dev.counter.add()).toBe(1)
  project.write("actors.ts", files["actors.ts"].replace("count = ", edit))
  await dev.says("the old code goes on")
  await dev.says(reason)
  expect(await dev.counter.add()).toBe(2)
})
