import { spawnSync } from "node:child_process"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, it, onTestFinished } from "vitest"
import { root } from "./source.ts"

it.each([
  ["framework/cli/test/render.long.test.ts", "passes systemd-analyze", "1 passed, 1 failed"],
  [
    "test/conformance/conformance.test.ts",
    "masking: not given, because it trusts",
    "1 passed, 0 failed, 1 skipped",
  ],
])("CI counts a skipped test of %s, %s, as: %s", (name, fullName, line) => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-totals-"))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const assertionResults = [
    { status: "passed", fullName: "another" },
    { status: "skipped", fullName },
  ]
  const counts = { numPassedTests: 1, numFailedTests: 0, numPendingTests: 1, numTodoTests: 0 }
  const file = join(folder, "report.json")
  writeFileSync(
    file,
    JSON.stringify({ ...counts, testResults: [{ name, status: "passed", assertionResults }] }),
  )
  const script = join(root, "infra/scripts/test-totals.mjs")
  expect(spawnSync(process.execPath, [script, file], { encoding: "utf8" }).stdout).toBe(`${line}\n`)
})

it("fails if a report is missing", () => {
  const args = ["infra/scripts/test-totals.mjs", "missing.json"]
  expect(spawnSync(process.execPath, args, { cwd: root, encoding: "utf8" })).toMatchObject({
    status: 1,
    stdout: "0 passed, 1 failed\n",
  })
})
