import { readFileSync } from "node:fs"
import { join } from "node:path"
import { describe, expect, it } from "vitest"
import { parse } from "yaml"
import { checker } from "../framework/cli/test/external-tools.ts"
import { SUITES } from "../infra/vitest/suites.ts"
import { root } from "./source.ts"

const FILE = ".github/workflows/checks.yml"

describe("the hosted workflow", () => {
  it("passes actionlint", ({ skip }) => {
    const actionlint = checker("actionlint")
    skip(actionlint.isMissing, "actionlint is not installed")
    expect(actionlint.run(root, FILE)).toEqual({ code: 0, stdout: "", stderr: "" })
  })

  it("calls .ci/run and every suite, and the soak on a schedule", () => {
    expect(parse(readFileSync(join(root, FILE), "utf8"))).toMatchObject({
      on: { pull_request: null, schedule: [{ cron: expect.any(String) }] },
      jobs: {
        ci: { steps: expect.arrayContaining([{ run: "bash .ci/run" }]) },
        suite: {
          strategy: { matrix: { suite: SUITES } },
          steps: expect.arrayContaining([{ run: expect.stringMatching(/^npm run test:full -- --suite /) }]),
        },
        soak: { steps: expect.arrayContaining([{ run: expect.stringMatching(/^npm run soak /) }]) },
      },
    })
  })
})
