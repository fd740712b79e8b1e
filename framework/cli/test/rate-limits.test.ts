import { describe, expect, it } from "vitest"
import { rateLimitsOf } from "../src/manifest/rate-limits.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Project } from "./program.ts"

function limitsOf(value: string) {
  using project = new Project({
    "lockstep.yaml": `group: bank
actors: actors.js
log: { copies: 1, servers: [{ name: n0, host: localhost }] }
replicas: [{ name: r0, host: localhost }]
callers: [shop, nightly_batch]
rate_limits: ${value}
`,
  })
  return rateLimitsOf(readManifest(project.path("lockstep.yaml")))
}

describe("a manifest's rate limits", () => {
  it.each([
    ["2000", 2000],
    ["2_000/s", 2000],
    ['"2000 / second"', 2000],
    ["{ rate: 2000/s }", 2000],
    ["{ rate: 2000, burst: 50 }", 50],
  ])("may be written as %s", (value, burst) => {
    expect(limitsOf(`{ nightly_batch: ${value} }`)).toEqual([
      { caller: "nightly_batch", perSecond: 2000, burst },
    ])
  })

  it("may be empty", () => {
    expect(limitsOf("")).toEqual([])
  })

  it.each([
    ["{ shop: 0 }", "rateLimits.shop must give the calls per second as a whole number from 1"],
    ["{ shop: 0.5 }", "rateLimits.shop must give the calls per second"],
    ["{ shop: 200/min }", "rateLimits.shop must give the calls per second"],
    ["{ shop: { burst: 5 } }", "such as 200, 200/s or { rate: 200/s, burst: 50 }"],
    ["{ shop: { rate: 5, burst: 0 } }", "rateLimits.shop.burst must be a whole number"],
    ["200", "rateLimits must be a map"],
    [
      "{ Shop: 5 }",
      '6:22: rateLimits names "Shop", which is not in callers; expected one of shop, nightly_batch',
    ],
  ])("are rejected as %s", (value, message) => {
    expect(() => limitsOf(value)).toThrow(message)
  })
})
