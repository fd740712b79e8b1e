import { expect, it } from "vitest"
import { Project } from "./program.ts"

it.each([
  ["there is no file other.ts", "", ["other.ts"]],
  ["a port from 0 to 65535", "", ["actors.ts", "--port", "70000"]],
  ["actors.ts:1:7", "const = 1", ["actors.ts"]],
  ["export const actors = [YourClass]", "export const actor = 1", ["actors.ts"]],
  ["@Replicated", "export const actors = [class Plain {}]", ["actors.ts"]],
])("dev refuses to start, and says: %s", async (said, source, args) => {
  using project = new Project({ "actors.ts": source })
  expect(await project.run("dev", ...args)).toEqual({
    code: 2,
    stdout: "",
    stderr: expect.stringContaining(said),
  })
})
