import { expect, it } from "vitest"
import { DevStateFolder } from "../src/dev/folder.ts"
import { chooseDefaultGroup } from "../src/dev/saved-state.ts"
import { SourceBundler } from "../src/dev/sources.ts"
import { Project } from "./program.ts"

const MANIFEST = `group: shop
actors: lib/actors.ts
log: { copies: 1, servers: [{ name: n0, host: 127.0.0.1 }] }
replicas: [{ name: r0, host: 127.0.0.1 }]`

it.each([
  ["file other.ts does not exist", "", ["other.ts"]],
  ["file lib/actors.ts, which lockstep.yaml names, does not exist", "", []],
  ["a port from 0 to 65535", "", ["actors.ts", "--port", "70000"]],
  ["actors.ts:1:7", "const = 1", ["actors.ts"]],
  ["export const actors = [YourClass]", "export const actor = 1", ["actors.ts"]],
  ["@Replicated", "export const actors = [class Plain {}]", ["actors.ts"]],
])("dev refuses to start and prints: %s", async (said, source, args) => {
  using project = new Project({ "actors.ts": source, "lockstep.yaml": MANIFEST })
  expect(await project.run("dev", ...args)).toEqual({
    code: 2,
    stdout: "",
    stderr: expect.stringContaining(said),
  })
})

it("keeps the group main for the state of an earlier version, until that is deleted", () => {
  using project = new Project({ ".lockstep/actors/shape": "state-machine on 3 replicas" })
  using folder = new DevStateFolder(project.path("actors.ts"))
  expect(chooseDefaultGroup(folder, "shop")).toBe("main")
  folder.clear([])
  expect(chooseDefaultGroup(folder, "shop")).toBe("shop")
})

it("compiles path aliases, and types that are imported without `type`", async () => {
  using project = new Project({
    "tsconfig.json": '{ "compilerOptions": { "paths": { "@/*": ["./lib/*"] } } }',
    "lib/order.ts": "export interface Order {}; export const NAME = 'from the alias'",
    "actors.ts": `// Größe 🙂
      import { ActorContext, Command } from "lockstep"
      import { NAME, Order as Purchase } from "@/order"
      export class Shop { @Command() buy(count: number, purchase: Purchase, context: ActorContext) { return NAME } }`,
  })
  const code = await new SourceBundler(project.path("actors.ts")).compile(project.path("actors.mjs"))
  expect(code).toContain('import { Command } from "lockstep"')
  expect(code).toContain("from the alias")
  expect(code).toMatch(/design:paramtypes", \[\s*Number,/)
})
