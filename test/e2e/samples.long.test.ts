import { readFileSync } from "node:fs"
import { join } from "node:path"
import { describe, expect, it } from "vitest"
import { root } from "../source.ts"
import { run } from "./sample.ts"

describe("sample", () => {
  it("01-counter counts to three and exits", async () => {
    expect(await run("01-counter")).toEqual({ code: 0, out: "1 2 3\n", errors: "" })
  })

  it("02-bank prints what its README shows: refusals without a trace, a constant total and the liar", async () => {
    const { code, out, errors } = await run("02-bank")
    expect({ code, errors }).toEqual({ code: 0, errors: "" })
    const readme = readFileSync(join(root, "samples/02-bank/README.md"), "utf8")
    const [, shown = ""] = /```text\n(.*?)```/s.exec(readme) ?? []
    // The amounts are random, and so is the number of refusals.
    const counts = /[1-9]\d* concurrent transfers were made, and \d+ refused/
    expect(out.replace(counts, "")).toBe(shown.replace(counts, ""))
  })

  it("03-departures keeps every board correct while one replica is faulty and another is killed", async () => {
    const { code, out, errors } = await run("03-departures", "--json")
    expect({ code, errors }).toEqual({ code: 0, errors: expect.not.stringContaining("Error") })
    expect(JSON.parse(out)).toMatchObject({ ok: true })
  })
  it("05-cart keeps every change made during the partition", async () => {
    const { code, out, errors } = await run("05-cart")
    expect({ code, errors }).toEqual({ code: 0, errors: "" })
    const rows = out.split("\n").filter((line) => /\d$/.test(line))
    const carts = rows.map((row) => row.split(/\s{3,}/).slice(1))
    expect(carts).toEqual([
      ["·", "4", "1"],
      ["·", "4", "3"],
      ["·", "·", "2"],
      ["1", "10", "1"],
      ["1", "6", "4"],
      ["1", "10", "1"],
    ])
  })
})
