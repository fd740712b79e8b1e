import { describe, expect, it } from "vitest"
import { Project } from "./program.ts"

describe("the lockstep command", () => {
  it.each([["--help"], ["--version"], ["--completions", "bash"]])(
    "prints %s on stdout, without colour",
    async (...args) => {
      using project = new Project()
      const { code, stdout, stderr } = await project.run(...args)
      expect({ code, stderr }).toEqual({ code: 0, stderr: "" })
      expect(stdout).toContain("lockstep")
      expect(stdout).not.toContain("\u001B")
    },
  )

  it("reports a usage error on stderr and exits with 2", async () => {
    using project = new Project()
    expect(await project.run("--colour")).toEqual({
      code: 2,
      stdout: "",
      stderr: expect.stringContaining("--colour"),
    })
  })
})
