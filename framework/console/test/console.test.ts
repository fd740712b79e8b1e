import { readFileSync } from "node:fs"
import type { ApiMethod, JsonSchema } from "lockstep/dynamic"
import { describe, expect, it } from "vitest"
import { renderCharts } from "../src/chart.ts"
import { argumentsOfForm, fieldsOf, signatureOf } from "../src/fields.ts"

import { markup } from "../src/markup.ts"
import { createRoutes } from "../src/routes.ts"
import { Sources } from "../src/sources.ts"
import { timelineOf } from "../src/timeline.ts"
import { jsonTree, valueTree } from "../src/value-tree.ts"

const textOf = ({ source }: { source: string }) =>
  source
    .replaceAll(/<[^>]*>/g, "")
    .replaceAll(/&#(\d+);/g, (_, number) => String.fromCodePoint(Number(number)))

describe("a console whose replicas are starting", () => {
  const host = "127.0.0.1:7000"
  const observer = { look: () => Promise.reject(new Error("The replicas are <starting>.")) }
  const request = async (path: string, method = "GET", headers = {}, caller?: { servers: string }) =>
    createRoutes(new Sources({ port: 0, observer, operator: { servers: "" }, caller })).request(path, {
      method,
      headers: { host, ...headers },
    })

  it("says so in a page that reloads itself, and in /status.json", async () => {
    const [page, json] = await Promise.all([request("/"), request("/status.json")])
    expect([page.status, json.status]).toEqual([503, 503])
    expect(await page.text()).toMatch(/<body data-waiting>.*The replicas are &#60;starting&#62;/s)
    expect(await json.text()).toBe("The replicas are <starting>.")
    expect(page.headers.get("content-security-policy")).toContain("default-src 'none'")
  })

  it.each([
    ["page.js", "text/javascript"],
    ["page.css", "text/css"],
  ])("serves the file %s as it is", async (name, type) => {
    const response = await request(`/${name}`)
    expect(response.headers.get("content-type")).toBe(`${type}; charset=utf-8`)
    expect(await response.text()).toBe(
      readFileSync(new URL(`../src/browser/${name}`, import.meta.url), "utf8"),
    )
  })

  it.each([
    ["another port", { origin: "http://127.0.0.1:7001" }],
    ["a sandboxed page", { origin: "null" }],
    ["no origin", {}],
    ["another site", { origin: `http://${host}`, "sec-fetch-site": "same-site" }],
    [
      "a rebound name",
      { host: "other.example", origin: "http://other.example", "sec-fetch-site": "same-origin" },
    ],
  ])("refuses a call from %s", async (_, headers) => {
    for (const path of ["/call", "/cancel", "/runs/change"])
      expect((await request(path, "POST", headers, { servers: "" })).status).toBe(403)
  })

  it("lets its own form through, unless it is read-only", async () => {
    const own = { origin: `http://${host}`, "sec-fetch-site": "same-origin" }
    expect((await request("/call", "POST", own, { servers: "" })).status).toBe(303)
    for (const path of ["/call", "/cancel", "/runs/change"])
      expect(await (await request(path, "POST", own)).text()).toContain("read-only. Nothing was called")
  })

  it("lets another site link to it, but not load it", async () => {
    const statusAs = async (destination: string) =>
      (await request("/page.js", "GET", { "sec-fetch-site": "cross-site", "sec-fetch-dest": destination }))
        .status
    expect(await Promise.all(["document", "script", "iframe", "empty"].map(statusAs))).toEqual([
      200, 403, 403, 403,
    ])
  })
})

describe("values", () => {
  it("are escaped, and control characters are spelled out", () => {
    expect(markup`<p title="${'"<'}">${["a\u202Eb\0", false, 0]}</p>`.source).toBe(
      String.raw`<p title="&#34;&#60;">a\u202eb\u00000</p>`,
    )
  })

  it("appear in JavaScript's notation", () => {
    expect(textOf(jsonTree({ $map: [["a", { $bigint: "5" }]] }))).toBe('Map { "a" => 5n }')
    expect(textOf(jsonTree({ $bigint: "five" }))).toBe('{ $bigint: "five" }')
  })

  it("are cut if they are large, and say by how much", () => {
    const wide = Array.from({ length: 1000 }, () => Array.from({ length: 1000 }, (_, i) => i))
    expect(valueTree(wide).source.length).toBeLessThan(200_000)
    expect(textOf(valueTree(wide))).toMatch(/… 800 more$/)
  })
})

describe("the form", () => {
  const parameter = (name: string, schema: JsonSchema, isOptional = false) => ({ name, schema, isOptional })
  const method: ApiMethod = {
    name: "pay",
    target: "Wallet/pay",
    kind: "command",
    isAsynchronous: false,
    result: {},
    parameters: [
      parameter("order", { type: "string" }),
      parameter("cents", { type: "object", properties: { $bigint: { type: "string" } } }),
      parameter("card", { type: "object", properties: { last: { type: "integer" } }, required: ["last"] }),
      parameter("note", { type: "string" }, true),
    ],
  }

  it("names each parameter's type, and starts an object with its required fields", () => {
    expect(signatureOf(method)).toBe("(order: string, cents: bigint, card: object, note?: string)")
    expect(fieldsOf(method, undefined).map(textOf)[2]).toMatch(/^card object\s+\{\s+"last": 0\s+\}$/)
  })

  it("takes a string as it is typed, and leaves out an empty optional field", () => {
    const form = new URLSearchParams({
      "argument-0": "007",
      "argument-1": " 12",
      "argument-2": '{"last":1}',
      "argument-3": "",
    })
    expect(argumentsOfForm(method, form)).toEqual({
      order: "007",
      cents: { $bigint: "12" },
      card: { last: 1 },
    })
  })
})

it("a chart has a gap where nothing was measured", () => {
  const points = [1, 2, 30].map((second) => ({
    timeMs: 1000 * second,
    callsPerSecond: second,
    errorsPerSecond: 0,
  }))
  const { source } = renderCharts(points, 60_000)
  expect(source).toContain('d="M10.0,97.5L20.0,95.0h0M300.0,25.0h0"')
  expect(source).toContain("Calls: latest 30/s, highest 30/s.")
  expect(source).toContain("p50: no data.")
})

it("a timeline keeps short calls visible beside a month's sleep", () => {
  const monthMs = 30 * 86_400_000
  const call = { kind: "call", target: 'Wallet("a\\").b").pay', isUndo: false } as const
  const timeline = timelineOf(
    [
      { ...call, number: 1, startedMs: 0, endedMs: 2 },
      { number: 2, kind: "sleep", target: "", isUndo: false, startedMs: 2, endedMs: monthMs },
      { ...call, number: 3, startedMs: monthMs, endedMs: monthMs + 2 },
      // The log's clock is ahead of the console's.
      { ...call, number: 4, startedMs: monthMs + 2 },
    ],
    0,
  )
  const widths = Array.from(timeline.source.matchAll(/width="([\d.]+)%"/g), ([, width]) => Number(width))
  expect(widths.map(Math.round)).toEqual([5, 89, 5, 2])
  expect(textOf(timeline)).toMatch(/2 ms.*Sleep.*30 days.*2 ms.*waiting.*0 ms$/)
  expect(timeline.source).toContain("key=a%22%29.b")
})
