import {
  type Baggage,
  baggageEntryMetadataFromString,
  type Context,
  createTraceState,
  propagation,
  ROOT_CONTEXT,
  trace,
} from "@opentelemetry/api"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import {
  BAGGAGE_ENTRIES_MAX,
  BAGGAGE_LENGTH_MAX,
  encodeBaggage,
  checkBaggageNames,
} from "../../src/telemetry/traces/baggage.ts"
import { decodeTraceContext, encodeTraceContext } from "../../src/telemetry/traces/traceparent.ts"

const SPAN = { traceId: "0af7651916cd43dd8448eb211c80319c", spanId: "b7ad6b7169203331", traceFlags: 1 }
const TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

const stateIn = (context: Context | undefined) =>
  context && trace.getSpanContext(context)?.traceState?.serialize()
const entriesIn = (context: Context | undefined) =>
  context &&
  Object.fromEntries(
    propagation
      .getBaggage(context)
      ?.getAllEntries()
      .map(([name, { value }]) => [name, value]) ?? [],
  )
const withEntries = (entries: Readonly<Record<string, string>>): Context => {
  const values = Object.entries(entries).map(([name, value]) => [name, { value }])
  const baggage: Baggage = propagation.createBaggage(Object.fromEntries(values))
  return propagation.setBaggage(ROOT_CONTEXT, baggage)
}
/** Encodes the trace context of a span with this tracestate and baggage. */
const sent = (tracestate: string | undefined, baggage: string) => {
  const state = tracestate === undefined ? {} : { traceState: createTraceState(tracestate) }
  return encodeTraceContext(trace.wrapSpanContext({ ...SPAN, ...state }), baggage) ?? ""
}

const names = fc.string({
  unit: fc.constantFrom(...Array.from("abcXYZ019!#$%&'*+-.^_`|~")),
  minLength: 1,
  maxLength: 20,
})
const values = fc.string({ unit: "grapheme", maxLength: 40 })

describe("a call's trace context", () => {
  it("is only the traceparent if there is no tracestate or baggage", () => {
    expect(sent(undefined, "")).toBe(TRACEPARENT)
    expect(sent("", "")).toBe(TRACEPARENT)
  })

  it("shortens a long tracestate by its large entries, and then from its end", () => {
    const small = Array.from("abcdef", (key) => `${key}=${"1".repeat(100)}`)
    const traceState = Object.assign(createTraceState(), {
      serialize: () => [`z=${"1".repeat(127)}`, ...small].join(","),
    })
    expect(encodeTraceContext(trace.wrapSpanContext({ ...SPAN, traceState }))).toBe(
      `${TRACEPARENT}\n${small.slice(0, 4).join(",")}`,
    )
  })

  it("round-trips tracestate verbatim, and baggage entry by entry", async () => {
    const members = fc.array(
      fc.tuple(
        fc.stringMatching(/^[a-z][a-z0-9_*/-]{0,10}$/),
        fc.stringMatching(/^[!-+\--<>-~]{1,10}$/).filter((value) => !value.includes("=")),
      ),
      { maxLength: 20 },
    )
    await fc.assert(
      fc.property(members, fc.dictionary(names, values, { maxKeys: 10 }), (state, entries) => {
        const tracestate = createTraceState(state.map((member) => member.join("=")).join(",")).serialize()
        const context = decodeTraceContext(
          sent(tracestate, encodeBaggage(withEntries(entries), Object.keys(entries))),
        )
        expect(stateIn(context) ?? "").toBe(tracestate)
        expect(entriesIn(context)).toEqual(entries)
        expect(context && trace.getSpanContext(context)).toMatchObject({ ...SPAN, isRemote: true })
      }),
    )
  })

  it("stays within its size limits, and always keeps the traceparent", async () => {
    const long = fc.dictionary(names, fc.string({ unit: "grapheme", minLength: 200, maxLength: 2000 }), {
      minKeys: 5,
      maxKeys: 20,
    })
    await fc.assert(
      fc.property(long, (entries) => {
        const text = encodeBaggage(withEntries(entries), Object.keys(entries))
        expect(text.length).toBeLessThanOrEqual(BAGGAGE_LENGTH_MAX)
        const context = decodeTraceContext(sent("vendor=1", text))
        expect(stateIn(context)).toBe("vendor=1")
        expect(entries).toMatchObject(entriesIn(context) ?? {})
      }),
    )
  })

  it("omits whole baggage entries that do not fit, preferring earlier ones", () => {
    const entries = { a: "x".repeat(8000), b: "y".repeat(300), c: "z" }
    expect(
      entriesIn(decodeTraceContext(sent(undefined, encodeBaggage(withEntries(entries), ["a", "b", "c"])))),
    ).toEqual({ a: entries.a, c: "z" })
  })

  it.each([`a=${"b".repeat(600)}`, "a=1\nb=2", "a=é"])("omits an invalid tracestate: %j", (text) => {
    const traceState = { ...createTraceState(), serialize: () => text }
    expect(encodeTraceContext(trace.wrapSpanContext({ ...SPAN, traceState }))).toBe(TRACEPARENT)
  })

  it("carries only the listed baggage entries", () => {
    const context = withEntries({ tenant: "acme", password: "secret" })
    expect(encodeBaggage(context, ["tenant", "region"])).toBe("tenant=acme")
    expect(encodeBaggage(context, [])).toBe("")
  })

  it("keeps the metadata of a baggage entry", () => {
    const metadata = baggageEntryMetadataFromString("ttl=60")
    const baggage = propagation.createBaggage({ tenant: { value: "a,b", metadata } })
    const text = encodeBaggage(propagation.setBaggage(ROOT_CONTEXT, baggage), ["tenant"])
    expect(text).toBe("tenant=a%2Cb;ttl=60")
    const context = decodeTraceContext(sent(undefined, text))
    const entry = context && propagation.getBaggage(context)?.getEntry("tenant")
    expect(String(entry?.metadata)).toBe("ttl=60")
  })

  it.each([
    ["a malformed tracestate", `${TRACEPARENT}\nnothing of the kind`],
    ["a tracestate that is too long", `${TRACEPARENT}\na=${"b".repeat(600)}`],
    ["a non-ASCII tracestate", `${TRACEPARENT}\na=é`],
    ["baggage without a value", `${TRACEPARENT}\n\ntenant`],
    ["baggage that is badly encoded", `${TRACEPARENT}\n\ntenant=%ff`],
    ["baggage that is too long", `${TRACEPARENT}\n\ntenant=${"x".repeat(BAGGAGE_LENGTH_MAX)}`],
    [
      "baggage of too many entries",
      `${TRACEPARENT}\n\n${Array.from({ length: BAGGAGE_ENTRIES_MAX + 1 }, (_, i) => `e${i}=1`).join(",")}`,
    ],
  ])("is decoded without %s", (_, text) => {
    const context = decodeTraceContext(text)
    expect(context && trace.getSpanContext(context)).toMatchObject(SPAN)
    expect([stateIn(context), entriesIn(context)]).toEqual([undefined, {}])
  })

  it("never throws on malformed input, and is rejected if oversized or followed by extra lines", async () => {
    const damaged = fc.tuple(fc.nat(200), fc.string()).map(([at, text]) => {
      const whole = `${TRACEPARENT}\nvendor=1,other=2\ntenant=acme,region=eu`
      return whole.slice(0, at) + text + whole.slice(at + text.length)
    })
    await fc.assert(fc.property(fc.oneof(fc.string(), damaged), (text) => void decodeTraceContext(text)))
    expect(decodeTraceContext(`${TRACEPARENT}\n\n\nmore`)).toBeUndefined()
    expect(decodeTraceContext(`${TRACEPARENT}\n\n${"x".repeat(100_000)}`)).toBeUndefined()
  })
})

describe("baggage names", () => {
  it.each([["two words"], [""], ["naïve"], ["a=b"], ["a,b"]])("are rejected if invalid: %j", (name) => {
    expect(() => checkBaggageNames(["tenant", name])).toThrow(TypeError)
  })

  it("are limited to 64", () => {
    const many = Array.from({ length: BAGGAGE_ENTRIES_MAX + 1 }, (_, i) => `e${i}`)
    expect(() => checkBaggageNames(many)).toThrow("at most 64")
  })
})
