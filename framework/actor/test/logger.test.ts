import { describe, expect, it } from "vitest"
import { determinismGuard } from "../src/guard.ts"
import { type ActorLogLine, createLogger } from "../src/logger.ts"

function lineOf(message: string, fields?: object): ActorLogLine | undefined {
  const lines: Array<ActorLogLine> = []
  createLogger((line) => void lines.push(line)).info(message, fields)
  return lines[0]
}

describe("a command's logger", () => {
  it("copies fields as JSON data", () => {
    const cycle: { self?: object } = {}
    cycle.self = cycle
    const fields = {
      big: 5n,
      at: new Date(0),
      map: new Map([[1, new Set("a")]]),
      bytes: Uint8Array.of(1),
      cycle,
    }
    expect(lineOf("paid", { ...fields, nan: Number.NaN, absent: undefined })).toStrictEqual({
      level: "info",
      message: "paid",
      fields: {
        big: "5",
        at: "1970-01-01T00:00:00.000Z",
        map: [[1, ["a"]]],
        bytes: "AQ==",
        cycle: { self: "[circular]" },
        nan: "NaN",
      },
    })
    expect(lineOf("failed", new RangeError("far"))?.fields["error"]).toMatch(/^RangeError: far\n +at /)
  })

  it("runs no code of the fields, which could change the actor", () => {
    let calls = 0
    const fields = {
      get total() {
        return ++calls
      },
      price: { toJSON: () => ++calls },
      proxy: new Proxy({}, { ownKeys: () => [String(++calls)] }),
    }
    const copy = { total: "[getter]", price: { toJSON: "[function]" }, proxy: "[proxy]" }
    expect(lineOf("", fields)?.fields).toEqual(copy)
    expect(calls).toBe(0)
  })

  it("cuts off a large line", () => {
    const line = lineOf("m".repeat(1e6), { items: Array.from({ length: 1e5 }, () => "item"), late: 1 })
    expect(JSON.stringify(line).length).toBeLessThan(20_000)
  })

  it("lets its writer read the clock and throw, and writes nothing in a second run", () => {
    const times: Array<number> = []
    const { warn } = createLogger(() => {
      times.push(Date.now())
      throw new Error("the writer is broken")
    })
    determinismGuard.install()
    determinismGuard.enter(() => "a command")
    warn("first run")
    determinismGuard.silently(() => warn("second run"))
    expect(determinismGuard.leave()).toBeUndefined()
    expect(times).toHaveLength(1)
  })
})
