import { spawnSync } from "node:child_process"
import nodeCrypto, { createHash, randomBytes, randomUUID } from "node:crypto"
import os, { hostname } from "node:os"
import { performance as nodePerformance } from "node:perf_hooks"
import timers, { setTimeout as nodeTimeout } from "node:timers"
import { promisify } from "node:util"
import { determinismGuard, guardProcess, Nondeterminism } from "@lockstep/actor"
import { describe, expect, it } from "vitest"

// Like the replica program, install the guard before the actor module loads.
guardProcess()
const guarded = Object.getOwnPropertyDescriptor(process, "nextTick") ?? {}

const date = new Date(Date.UTC(2020, 5, 1, 12))
const en = new Intl.NumberFormat("en")
const { now } = Date
/** Objects created at module scope, as is usually recommended. */
const beside = {
  numbers: new Intl.NumberFormat(undefined, { minimumFractionDigits: 2 }),
  collator: Intl.Collator(),
  dates: new Intl.DateTimeFormat("en-GB"),
  zoned: new Intl.DateTimeFormat("en-GB", { timeZone: "UTC" }),
  plurals: new Intl.PluralRules(),
}

/** Calls that are forbidden in a command, by reported name. All of them work outside a command. */
const forbidden: ReadonlyArray<readonly [call: string, run: () => unknown]> = [
  // clocks
  ["Date.now", () => Date.now()],
  ["new Date()", () => new Date()],
  ["new Date()", () => new (class Day extends Date {})()],
  ["Date()", () => (Date as unknown as () => string)()],
  ["performance.now", () => performance.now()],
  ["performance.now", () => nodePerformance.now()],
  ["performance.timeOrigin", () => performance.timeOrigin],
  ["performance.mark", () => performance.mark("a")],
  ["process.hrtime", () => process.hrtime()],
  ["process.hrtime.bigint", () => process.hrtime.bigint()],
  ["process.uptime", () => process.uptime()],
  // randomness
  ["Math.random", () => Math.random()],
  ["crypto.getRandomValues", () => crypto.getRandomValues(new Uint8Array(1))],
  ["crypto.getRandomValues", () => nodeCrypto.webcrypto.getRandomValues(new Uint8Array(1))],
  ["crypto.getRandomValues", () => nodeCrypto.getRandomValues(new Uint8Array(1))],
  ["crypto.randomUUID", () => crypto.randomUUID()],
  ["crypto.randomUUID", () => randomUUID()],
  ["crypto.randomBytes", () => randomBytes(1)],
  ["crypto.pseudoRandomBytes", () => nodeCrypto.pseudoRandomBytes(1)],
  ["crypto.randomInt", () => nodeCrypto.randomInt(2)],
  ["crypto.randomFillSync", () => nodeCrypto.randomFillSync(new Uint8Array(1))],
  ["crypto.generateKeyPairSync", () => nodeCrypto.generateKeyPairSync("ed25519")],
  ["crypto.generateKeySync", () => nodeCrypto.generateKeySync("hmac", { length: 64 })],
  ["crypto.generatePrimeSync", () => nodeCrypto.generatePrimeSync(16)],
  ["crypto.subtle", () => crypto.subtle],
  // timers and I/O
  ["setTimeout", () => clearTimeout(setTimeout(() => 0))],
  ["setInterval", () => clearInterval(setInterval(() => 0))],
  ["setImmediate", () => clearImmediate(setImmediate(() => 0))],
  ["timers.setTimeout", () => clearTimeout(nodeTimeout(() => 0))],
  ["timers.setInterval", () => clearInterval(timers.setInterval(() => 0))],
  ["queueMicrotask", () => queueMicrotask(() => 0)],
  ["process.nextTick", () => process.nextTick(() => 0)],
  ["AbortSignal.timeout", () => AbortSignal.timeout(1)],
  ["Atomics.wait", () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 0)],
  ["fetch", () => fetch("data:,x")],
  // process and host
  ["process.pid", () => process.pid],
  ["process.memoryUsage", () => process.memoryUsage()],
  ["process.memoryUsage.rss", () => process.memoryUsage.rss()],
  ["process.cpuUsage", () => process.cpuUsage()],
  ["os.hostname", () => hostname()],
  ["os.cpus", () => os.cpus()],
  ["WeakRef.deref", () => new WeakRef(date).deref()],
  ["FinalizationRegistry.register", () => new FinalizationRegistry(() => 0).register({}, 0)],
  // the host's time zone
  ["new Date(local time)", () => new Date(2020, 1, 1)],
  ["new Date(local time)", () => new Date("2020-01-01T10:00")],
  ["new Date(local time)", () => new Date("January 1, 2020")],
  ["new Date(local time)", () => new Date("01-01-2020")],
  ["new Date(local time)", () => new Date("20201")],
  ["Date.parse", () => Date.parse("2020-01-01 10:00")],
  ["Date.getHours", () => date.getHours()],
  ["Date.setMonth", () => new Date(0).setMonth(1)],
  ["Date.getTimezoneOffset", () => date.getTimezoneOffset()],
  ["Date.toString", () => `${date}`], // oxlint-disable-line typescript/restrict-template-expressions
  ["Date.toString", () => (date as unknown as string) + "x"], // oxlint-disable-line prefer-template
  ["Date.toDateString", () => date.toDateString()],
  ["Date.toLocaleString", () => date.toLocaleString("en")],
  ["Date.toLocaleDateString", () => date.toLocaleDateString("en", { timeZone: undefined })],
  ["Date.toLocaleTimeString", () => date.toLocaleTimeString([], { timeZone: "UTC" })],
  ["Intl.DateTimeFormat", () => new Intl.DateTimeFormat("en")],
  ["Intl.DateTimeFormat", () => Intl.DateTimeFormat(undefined, { timeZone: "UTC" })],
  // the host's locale
  ["Number.toLocaleString", () => (1.5).toLocaleString()],
  ["Number.toLocaleString", () => (1.5).toLocaleString("xx")], // unknown locale: Intl uses the host's
  ["Number.toLocaleString", () => new Float64Array([1.5]).toLocaleString()],
  ["BigInt.toLocaleString", () => 1n.toLocaleString([])],
  ["Array.toLocaleString", () => [1.5].toLocaleString()],
  ["String.toLocaleUpperCase", () => "i".toLocaleUpperCase()],
  ["String.localeCompare", () => "a".localeCompare("b")],
  ["String.localeCompare", () => "a".localeCompare("b", "xx")],
  ["Intl.NumberFormat", () => new Intl.NumberFormat()],
  ["Intl.Collator", () => new Intl.Collator(undefined, { numeric: true })],
  ["Intl.PluralRules", () => new Intl.PluralRules()],
  ["Intl.ListFormat", () => new Intl.ListFormat()],
  ["Intl.RelativeTimeFormat", () => new Intl.RelativeTimeFormat()],
  ["Intl.Segmenter", () => new Intl.Segmenter()],
  ["Intl.DisplayNames", () => new Intl.DisplayNames([], { type: "region" })],
  // objects and references saved at module scope
  ["Date.now", now],
  ["Intl.NumberFormat.format", () => beside.numbers.format(1.5)],
  ["Intl.NumberFormat.formatToParts", () => beside.numbers.formatToParts(1.5)],
  ["Intl.Collator.compare", () => ["b", "a"].toSorted(beside.collator.compare)],
  ["Intl.DateTimeFormat.format", () => beside.dates.format(date)],
  ["Intl.PluralRules.select", () => beside.plurals.select(1)],
  // Intl formats an undefined date as the current time
  ["Intl.DateTimeFormat.format without a date", () => beside.zoned.format(undefined)],
  ["Intl.DateTimeFormat.formatToParts without a date", () => beside.zoned.formatToParts()],
]

describe("during a command", () => {
  it.each(forbidden)("%s throws an error that names the call and the command", (call, run) => {
    const { thrown, violation } = during(run)
    expect(thrown).toBeInstanceOf(Nondeterminism)
    expect(thrown).toBe(violation)
    expect(violation?.call).toBe(call)
    expect(violation?.message).toMatch(
      /^bank\/Account\("alice"\)\.deposit at 7 called \S.*, which differs .*: \S/,
    )
  })

  it("the first violation is reported even if the command catches it", () => {
    const { thrown, violation } = during(() => {
      for (const run of [() => Math.random(), () => Date.now()]) {
        try {
          run()
        } catch {
          // swallowed, as a command might do
        }
      }
    })
    expect(thrown).toBeUndefined()
    expect(violation?.call).toBe("Math.random")
  })

  it.each<readonly [string, () => unknown, unknown]>([
    ["a date of a number", () => new Date(5).getTime(), 5],
    ["a date of a date", () => new Date(date).getTime(), date.getTime()],
    ["a date of a subclass", () => new (class Day extends Date {})(5).getTime(), 5],
    ["an invalid date", () => new Date(Number.NaN).getTime(), Number.NaN],
    ["an ISO date", () => new Date("2020-06-01").toISOString(), "2020-06-01T00:00:00.000Z"],
    ["a year", () => Date.parse("2020"), Date.UTC(2020)],
    ["a time in UTC", () => new Date("2020-06-01T10:00Z").getUTCHours(), 10],
    ["a time with its offset", () => new Date("2020-06-01T10:00+02:00").getUTCHours(), 8],
    ["an RFC 2822 date", () => Date.parse("Mon, 01 Jun 2020 10:00:00 GMT"), Date.UTC(2020, 5, 1, 10)],
    ["Date.UTC", () => Date.UTC(2020, 0), 1_577_836_800_000],
    ["the UTC methods", () => [date.getUTCHours(), date.toISOString()], [12, "2020-06-01T12:00:00.000Z"]],
    [
      "dates as numbers and JSON",
      () => [+date - 1, JSON.stringify(date)],
      [date.getTime() - 1, '"2020-06-01T12:00:00.000Z"'],
    ],
    [
      "an explicit time zone",
      () => date.toLocaleString("en", { timeZone: "Asia/Tokyo" }),
      "6/1/2020, 9:00:00 PM",
    ],
    [
      "a formatter with a time zone",
      () => new Intl.DateTimeFormat("en", { timeZone: "UTC" }).format(date),
      "6/1/2020",
    ],
    ["an explicit locale", () => [(1.5).toLocaleString("de"), "i".toLocaleUpperCase("tr")], ["1,5", "İ"]],
    ["a list of locales", () => [1.5, 2].toLocaleString(["xx", "de"]), "1,5,2"],
    [
      "sorting with a locale",
      () => ["b", "ä", "a"].toSorted((a, b) => a.localeCompare(b, "de")),
      ["a", "ä", "b"],
    ],
    ["a formatter created earlier", () => en.format(1234.5), "1,234.5"],
    ["a copy", () => structuredClone({ at: date, list: [1n] }), { at: date, list: [1n] }],
    ["a digest", () => createHash("sha256").update("a").digest("hex").slice(0, 8), "ca978112"],
    ["text and bytes", () => new TextDecoder().decode(Buffer.from("ü").subarray(0, 2)), "ü"],
    ["a URL", () => new URL("/b", "http://a/").href, "http://a/b"],
    [
      "arithmetic",
      () => [Math.max(1, 2), 2n ** 64n, Number.parseFloat("1.5")],
      [2, 18_446_744_073_709_551_616n, 1.5],
    ],
  ])("%s works as usual", (_, run, expected) => {
    const { thrown, violation, value } = during(run)
    expect([thrown, violation]).toEqual([undefined, undefined])
    expect(value).toEqual(expected)
  })

  it("console output and process warnings are not violations", () => {
    const program = `
      import { determinismGuard as guard } from "@lockstep/actor"
      guard.install()
      guard.enter(() => "a command")
      console.log("printed")
      process.emitWarning("careful")
      console.log(String(guard.leave()))`
    const hooks = new URL("../../../infra/scripts/ts-hooks.mjs", import.meta.url).href
    const options = ["--conditions=@lockstep/source", `--import=${hooks}`, "--input-type=module"]
    const { stdout, stderr } = spawnSync(process.execPath, [...options, `--eval=${program}`], {
      cwd: import.meta.dirname,
      encoding: "utf8",
    })
    expect([stdout, stderr]).toEqual(["printed\nundefined\n", expect.stringContaining("Warning: careful")])
  })
})

describe("outside a command", () => {
  it.each(forbidden)("%s works", async (_, run) => {
    await expect(Promise.resolve(run()).then(() => "works")).resolves.toBe("works")
  })

  it("no guard state remains from a finished command, even one that threw", () => {
    during(() => {
      throw new Error("out of money")
    })
    expect(during(() => Math.random()).violation).toBeInstanceOf(Nondeterminism)
    expect(during(() => 1)).toEqual({ value: 1, thrown: undefined, violation: undefined })
    expect(Math.random()).toBeLessThan(1)
  })

  it("patched globals keep their names, prototypes, instances and statics", async () => {
    expect([Date.name, Date.length, Math.random.name, fetch.name]).toEqual(["Date", 7, "random", "fetch"])
    expect([date instanceof Date, new Date().constructor === Date]).toEqual([true, true])
    expect(Object.getPrototypeOf(new Date())).toBe(Date.prototype)
    expect(new (class Day extends Date {})()).toBeInstanceOf(Date)
    expect(typeof (Date as unknown as () => string)()).toBe("string")
    expect(en).toBeInstanceOf(Intl.NumberFormat)
    expect(Intl.NumberFormat.supportedLocalesOf("de")).toEqual(["de"])
    expect(await promisify(setTimeout)(0, "promised")).toBe("promised")
    expect(structuredClone(new Date(5))).toEqual(new Date(5))
  })

  it("writable properties stay writable", () => {
    const { ppid } = process
    Object.assign(process, { ppid: 1 })
    expect(process.ppid).toBe(1)
    Object.assign(process, { ppid })
    expect(process.ppid).toBe(ppid)
  })

  it("installing the guard again changes nothing", () => {
    const before = [Date, Math.random, globalThis.setTimeout, nodeCrypto.randomBytes]
    determinismGuard.install()
    expect([Date, Math.random, globalThis.setTimeout, nodeCrypto.randomBytes]).toEqual(before)
  })
})

// A mode brings the engine of the package that the classes import, which need not be the one that hosts them.
describe("the guard of another copy of the framework", async () => {
  const path = "../src/guard.ts?copy"
  const { determinismGuard: other } = await import(path)

  it("is suspended with this one", () => {
    const { value, violation } = during(() => [other.suspended(() => typeof hostname()), tolerated()])
    expect([value, violation]).toEqual([["string", "os.hostname"], undefined])
  })

  it("is abandoned with this one", () => {
    const { value } = during(() => [tolerated(), other.abandon(), tolerated()])
    expect(value).toEqual(["os.hostname", undefined, undefined])
  })

  const tolerated = () => determinismGuard.tolerate(hostname).violation?.call
})

function during(run: () => unknown) {
  // Vitest swaps in its own `nextTick` whenever it reports, which may be after the last hook.
  Object.defineProperty(process, "nextTick", guarded)
  let value: unknown
  let thrown: unknown
  determinismGuard.enter(() => 'bank/Account("alice").deposit at 7')
  try {
    value = run()
  } catch (error) {
    thrown = error
  }
  const violation = determinismGuard.leave()
  return { value, thrown, violation }
}
