import { describe, expect, it } from "vitest"
import { run } from "./sample.ts"

describe("sample", () => {
  it("01-counter counts to three and exits", async () => {
    expect(await run("01-counter")).toEqual({ code: 0, out: "1 2 3\n", errors: "" })
  })

  it("02-bank conserves money and rejects invalid arguments", async () => {
    const { code, out, errors } = await run("02-bank")
    expect({ code, errors }).toEqual({ code: 0, errors: "" })
    const [transfers = "", refusal = "", end] = out.split("\n")
    const [, moved, refused] =
      /^(\d+) transfers were made and (\d+) refused; the total is 4000 of 4000$/.exec(transfers) ?? []
    expect(Number(moved) + Number(refused)).toBe(200)
    expect(Number(refused)).toBeGreaterThan(0)
    expect(refusal).toMatch(
      /^refused: bank\/Branch\/deposit: argument 2: .* The command was not executed; correct the call\.$/,
    )
    expect(end).toBe("")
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
