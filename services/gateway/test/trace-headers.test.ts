import { propagation, ROOT_CONTEXT, trace } from "@opentelemetry/api"
import { W3CTraceContextPropagator } from "@opentelemetry/core"
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import { extractTraceContext } from "../src/trace-headers.ts"

const [TRACE, SPAN] = ["ab".repeat(16), "cd".repeat(8)]
const PARENT = `00-${TRACE}-${SPAN}-01`

const extract = (...headers: Array<[string, string]>) =>
  extractTraceContext(ROOT_CONTEXT, new Headers(headers))
const parentOf = (...headers: Array<[string, string]>) => trace.getSpanContext(extract(...headers))
const stateOf = (...values: Array<string>) =>
  parentOf(
    ["traceparent", PARENT],
    ...values.map((value): [string, string] => ["TraceState", value]),
  )?.traceState?.serialize()
const members = (length: number, value = "1") => Array.from({ length }, (_, i) => `k${i}=${value}`).join()

afterEach(() => {
  propagation.disable()
  vi.unstubAllEnvs()
})

describe.each(["with", "without"])("W3C Trace Context, %s a registered propagator", (kind) => {
  beforeEach(() => void (kind === "with" && propagation.setGlobalPropagator(new W3CTraceContextPropagator())))

  it.each([
    ["a sampled parent", PARENT, 1],
    ["an unsampled parent", `00-${TRACE}-${SPAN}-00`, 0],
    ["a sampled parent with unknown flags", `00-${TRACE}-${SPAN}-f1`, 1],
    ["an unsampled parent with unknown flags", `00-${TRACE}-${SPAN}-f0`, 0],
    ["a parent between white space", ` \t${PARENT}\t `, 1],
    ["a later version", `7e-${TRACE}-${SPAN}-01`, 1],
    ["a later version with more fields", `7e-${TRACE}-${SPAN}-01-more`, 1],
  ])("continues %s", (_, header, traceFlags) => {
    expect(parentOf(["TraceParent", header])).toEqual({
      traceId: TRACE,
      spanId: SPAN,
      traceFlags,
      isRemote: true,
    })
  })

  it.each([
    ["the version ff", `ff-${TRACE}-${SPAN}-01`],
    ["more fields in version 00", `${PARENT}-more`],
    ["no dash after a later version's flags", `7e-${TRACE}-${SPAN}-01more`],
    ["a missing field", `00-${TRACE}-${SPAN}`],
    ["a trace id of zeros", PARENT.replace(TRACE, "0".repeat(32))],
    ["a parent id of zeros", PARENT.replace(SPAN, "0".repeat(16))],
    ["two parents", `${PARENT}, ${PARENT}`],
  ])("ignores both headers after %s", (_, header) => {
    expect(parentOf(["traceparent", header], ["tracestate", "a=1"])).toBeUndefined()
  })

  it("ignores a parent with a field that is short, long, in capitals or not hexadecimal", () => {
    const fields = PARENT.split("-")
    for (const [i, field] of fields.entries())
      for (const start of ["", "11", "A", "g"])
        expect(parentOf(["traceparent", fields.with(i, start + field.slice(1)).join("-")])).toBeUndefined()
  })

  it("ignores a tracestate without a parent", () => {
    expect(parentOf(["trace-parent", PARENT], ["tracestate", "a=1"])).toBeUndefined()
  })

  it("joins tracestates in order, without empty members, and keeps the newer of two equal keys", () => {
    expect(stateOf("b=1 \t, ,\ta=2", "", "c=3,b=4")).toBe("b=1,a=2,c=3")
    expect(stateOf("")).toBeUndefined()
  })

  it.each([
    ["every kind of key", "az09_-*/=1,7up@shop=2,a@b@=3"],
    ["every kind of value", "a= !+-<>~ x"],
    ["the longest key", `${"k".repeat(256)}=1`],
    ["the longest value", `k=${"v".repeat(256)}`],
    ["32 members", members(32)],
    ["512 characters", `a=${"v".repeat(254)},b=${"v".repeat(253)}`],
  ])("keeps %s", (_, state) => expect(stateOf(state)).toBe(state))

  it("drops an invalid tracestate, and keeps its parent", () => {
    const long = "x".repeat(257)
    for (const bad of [
      "A=1",
      "@a=1",
      "a.b=1",
      "a =1",
      "=1",
      "a",
      "a=",
      "a=b=c",
      "a=é",
      `${long}=1`,
      `a=${long}`,
      members(32),
    ])
      expect(parentOf(["traceparent", PARENT], ["tracestate", `ok=1,${bad}`])).toEqual(
        parentOf(["traceparent", PARENT]),
      )
  })

  it("shortens a tracestate by whole members: first the long ones, then the last", () => {
    const value = "v".repeat(100)
    expect(stateOf(`long=${value}${value}`, members(6, value))).toBe(members(4, value))
  })
})

it("reads baggage without a propagator, and nothing if propagation is off", () => {
  const read = () => extract(["traceparent", PARENT], ["baggage", "tenant=a%20b"])
  expect(propagation.getBaggage(read())?.getEntry("tenant")?.value).toBe("a b")
  vi.stubEnv("OTEL_PROPAGATORS", "none")
  expect(read()).toBe(ROOT_CONTEXT)
})
