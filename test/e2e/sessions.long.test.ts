import { expect, it } from "vitest"
import { run } from "./sample.ts"

it("06-sessions serves sessions that have a quorum, holds hints for unavailable owners, and heals", async () => {
  const { code, out, errors } = await run("06-sessions")
  expect({ code, errors }).toEqual({ code: 0, errors: "" })
  expect(out).toContain("70 calls succeed. 30 sessions are stored on both")
  expect(out).toMatch(/hints held +· +\d+( +[1-9]\d*){3}\n/)
  expect(out).toMatch(/hints held( +0){5}\n +hints delivered.*[1-9]/)
  expect(out).toContain("finds 100 at /cart.")
}, 120_000)
