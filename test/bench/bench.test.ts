import { existsSync } from "node:fs"
import { setTimeout as sleep } from "node:timers/promises"
import { defineActor } from "@lockstep/actor"
import { connect, host } from "lockstep"
import { createGroup } from "lockstep/admin"
import { startServer } from "lockstep/develop"
import { describe, expect, it } from "vitest"
import { Audit } from "./audit.ts"
import type { Chart } from "./chart.ts"
import { cpuMs } from "./cpu.ts"
import { draw } from "./svg.ts"
import { LogWriter } from "./log-writer.ts"
import { recoveryMsOf } from "./recovery-time.ts"
import { Solo } from "./solo.ts"
import { callSteadily, summarizePhase, type TimedCall } from "./open-loop.ts"

// Tests the building blocks that the figures of `npm run bench` depend on.

describe("the counter audit", () => {
  it("accepts a counter whether or not failed calls took effect", async () => {
    const counter = new Counter()
    const audit = new Audit([() => counter.add()])
    await audit.add(0)
    counter.next = "fails, and counts"
    await expect(audit.add(0)).rejects.toThrow("failed")
    counter.next = "fails"
    await expect(audit.add(0)).rejects.toThrow("failed")
    await audit.check("it")
  })

  it("detects an acknowledged call that was lost", async () => {
    const counter = new Counter()
    const audit = new Audit([() => counter.add()])
    counter.next = "is lost"
    await audit.add(0)
    await expect(audit.check("it")).rejects.toThrow("key 0 is 0; 1 calls were acknowledged, and 0 failed")
  })

  it("detects a call that took effect twice", async () => {
    const counter = new Counter()
    const audit = new Audit([() => counter.add()])
    counter.next = "is doubled"
    await audit.add(0)
    await expect(audit.check("it")).rejects.toThrow("key 0 is 2; 1 calls were acknowledged, and 0 failed")
  })
})

describe("the audit of counters with earlier calls", () => {
  it("includes the given initial count", async () => {
    const counter = new Counter()
    for (let i = 0; i < 3; i++) await counter.add()
    await new Audit([() => counter.add()], () => 3).check("it")
    await expect(new Audit([() => counter.add()], () => 3).check("it")).rejects.toThrow("key 0 is 4; 3 calls")
  })
})

describe("a log written directly, without a client", () => {
  it("is executed like client calls, each command once", async () => {
    await using server = await startServer({ syncInterval: "2m" })
    const { url: servers } = server
    const log = { copies: 1, maxBytes: 1024 ** 3, maxEntryBytes: 1024 ** 2 } as const
    await createGroup({ servers, replicas: ["r0"], log, accept: ["single-copy-log", "sync-interval"] })
    const keys = ["a", "b", "c", "d"]
    await using logWriter = await LogWriter.open([servers], "main", {
      type: defineActor(Solo).type,
      member: "visit",
      keys,
    })
    await logWriter.write(2000, 3)
    await logWriter.write(5, 7)
    expect(keys.map((_, key) => logWriter.writtenOf(key))).toEqual([1509, 1509, 1509, 1508])
    await using replica = await host({ servers, replica: "r0", actors: [Solo], determinism: "guarded" })
    await using client = await connect({ servers })
    const visits = keys.map((key) => client.actor(Solo, key)).map((actor) => () => actor.visit())
    await new Audit(visits, (key) => logWriter.writtenOf(key)).check("the log")
    expect(replica.status[0]).toMatchObject({ repeated: 0, malformed: 0 })
  })
})

describe("the CPU time of a process", () => {
  it.runIf(
    existsSync("/proc/self/schedstat"), // needs /proc; the benchmark omits CPU time elsewhere
  )("grows while the process computes, but not while it sleeps", async () => {
    const before = cpuMs(process.pid) ?? Number.NaN
    // A busy machine may give the process only a small share of the elapsed time.
    const start = process.cpuUsage()
    while (process.cpuUsage(start).user < 200_000);
    const worked = cpuMs(process.pid) ?? Number.NaN
    await sleep(200)
    const slept = cpuMs(process.pid) ?? Number.NaN
    expect(worked - before).toBeGreaterThan(50)
    expect(slept - worked).toBeLessThan(worked - before)
  })
})

describe("the constant-rate load generator", () => {
  it("keeps calling during a stall, and measures latency from each call's due time", async () => {
    const over = new AbortController()
    const stall = Promise.withResolvers<void>()
    const calls = callSteadily({ perSecond: 1000, signal: over.signal }, () => stall.promise)
    await sleep(100)
    stall.resolve()
    over.abort()
    const sent = await calls
    expect(sent.length).toBeGreaterThan(50)
    const [first, last] = [sent[0], sent.at(-1)].map((call) => (call?.endedMs ?? 0) - (call?.dueMs ?? 0))
    expect(first).toBeGreaterThan(last ?? 0)
    expect(first).toBeGreaterThanOrEqual(99)
  })

  it("includes its own scheduling delay in the latency", async () => {
    const over = new AbortController()
    const calls = callSteadily({ perSecond: 1000, signal: over.signal }, () => Promise.resolve())
    await sleep(20)
    const untilMs = performance.now() + 50
    while (performance.now() < untilMs); // delays the calls that become due meanwhile
    await sleep(20)
    over.abort()
    const sent = await calls
    expect(Math.max(...sent.map(({ dueMs, endedMs }) => endedMs - dueMs))).toBeGreaterThan(40)
  })

  it("assigns a gap to the phase that holds most of it, and includes failed calls in the latencies", () => {
    const answered = (dueMs: number, endedMs: number): TimedCall => ({ dueMs, endedMs, failed: false })
    const sent = [answered(5, 6), answered(8, 9), { dueMs: 12, endedMs: 90, failed: true }, answered(20, 30)]
    expect(summarizePhase(sent, { fromMs: 0, toMs: 10 })).toEqual({
      calls: 2,
      p50Ms: 1,
      p99Ms: 1,
      gapMs: 3,
      failed: 0,
    })
    expect(summarizePhase(sent, { fromMs: 10, toMs: 40 })).toMatchObject({
      calls: 2,
      p99Ms: 78,
      gapMs: 21,
      failed: 1,
    })
  })
})

describe("the time until a service is well", () => {
  /** Ten seconds of calls from nine clients, which take 10 ms unless `change` says otherwise. */
  const recoveryWith = (change: (dueMs: number, client: number) => Partial<TimedCall> | false): number => {
    const calls = Array.from({ length: 500 }, (_, i): TimedCall => {
      const dueMs = 20 * i
      return { dueMs, endedMs: dueMs + 10, failed: false, ...change(dueMs, i % 9) }
    })
    return recoveryMsOf(calls, { faultMs: 1000, normalMs: 10 })
  }

  it("ignores a single slow call, but not a single failure", () => {
    expect(recoveryWith((dueMs) => dueMs === 5000 && { endedMs: 6000 })).toBe(0)
    expect(recoveryWith((dueMs) => dueMs === 5000 && { failed: true })).toBe(4000)
  })

  it("lasts as long as one client in nine is slow", () => {
    expect(recoveryWith((dueMs, client) => client === 0 && { endedMs: dueMs + 31 })).toBe(8900)
    expect(recoveryWith((dueMs, client) => client === 0 && { endedMs: dueMs + 30 })).toBe(0)
  })

  it("includes a relapse", () => {
    const isSlow = (dueMs: number): boolean => dueMs < 3000 || (dueMs >= 7000 && dueMs <= 7500)
    expect(recoveryWith((dueMs) => isSlow(dueMs) && { endedMs: dueMs + 100 })).toBe(6500)
  })
})

describe("the SVG chart", () => {
  const chart: Chart = {
    title: "A < B & C",
    unit: "milliseconds",
    better: "less",
    scale: "logarithmic",
    groups: [{ name: "a log", bars: [{ name: "lockstep", value: 1.5, spread: 0.1 }] }],
  }
  const svg = draw({ title: "What it costs", subtitle: "a machine" }, [chart])

  it("has a text description of its data and no script", () => {
    expect(svg).toContain(
      '<desc id="description">A &lt; B &amp; C (less is better). a log: lockstep: 1.50 ms ±10 %.</desc>',
    )
    expect(svg).toMatch(/<text class="name"[^>]*>lockstep<\/text>/)
    expect(svg).not.toContain("<script")
  })

  it("draws longer bars for larger values, even across three orders of magnitude", () => {
    const values = [0.4, 3, 700]
    const bars = values.map((value) => ({ name: String(value), value }))
    const drawn = draw({ title: "", subtitle: "" }, [{ ...chart, groups: [{ bars }] }])
    const widths = [...drawn.matchAll(/<rect class="c1"[^>]* width="([\d.]+)"/g)].map(([, width]) =>
      Number(width),
    )
    expect(widths).toHaveLength(3)
    expect(widths).toEqual(widths.toSorted((a, b) => a - b))
    expect(widths[0]).toBeGreaterThan(10)
  })
})

class Counter {
  next: "counts" | "is lost" | "is doubled" | "fails" | "fails, and counts" = "counts"
  #value = 0

  add(): Promise<number> {
    const { next } = this
    this.next = "counts"
    if (next === "counts" || next === "fails, and counts") this.#value++
    if (next === "is doubled") this.#value += 2
    return next.startsWith("fails") ? Promise.reject(new Error("it failed")) : Promise.resolve(this.#value)
  }
}
