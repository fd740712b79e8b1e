import { expect, it } from "vitest"
import { counterFiles, startDev, VOTING } from "./dev-project.ts"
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

it("dev removes its only class with messaging once that has no actor", async () => {
  const files = counterFiles()
  const withCoupon = files["actors.ts"].replace(
    "export const actors = [Counter]",
    `@Replicated({ name: "Coupon", version: 1, mode: ${VOTING}, messaging: true })
export class Coupon {
  @Command() add(): number { return 1 }
  @Command() print(context: import("lockstep").ActorContext): void { context.delete() }
}
export const actors = [Counter, Coupon]`,
  )
  using project = new Project({ ...files, "actors.ts": withCoupon })
  await using dev = await startDev(project)
  await Promise.all([dev.counter.add(), dev.actorOf("Coupon").add()])
  project.write("actors.ts", files["actors.ts"])
  await dev.waitForOutput("removes the class Coupon, but group main still has 1 actor of it")
  await dev.actorOf("Coupon").print()
  project.write("actors.ts", `${files["actors.ts"]}\n`)
  await dev.waitForOutput("Reloaded")
  expect(await dev.counter.add()).toBe(2)
})
