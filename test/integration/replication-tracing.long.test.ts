import { context, SeverityNumber, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api"
import { type ReadableSpan } from "@opentelemetry/sdk-trace"
import { primaryBackup } from "lockstep"
import { describe, expect, it, vi } from "vitest"
import { OPEN } from "../chaos/proxy.ts"
import { walletIn } from "../conformance/wallet.ts"
import { inMemory, isBelow } from "../telemetry/in-memory.ts"
import { ProxiedGroup } from "./proxied-group.ts"

vi.setConfig({ testTimeout: 60_000 })
const soon = { timeout: 60_000 }
const { exporter, named, records } = inMemory()

const synchronous = primaryBackup({ replication: "synchronous" })
const asynchronous = primaryBackup({ replication: "asynchronous" })

const degrading = primaryBackup({
  replication: "semi-synchronous",
  acknowledgements: 1,
  below: "degrade",
})

async function setUp(mode: typeof synchronous) {
  const stack = new AsyncDisposableStack()
  const actor = walletIn(mode)
  const proxied = stack.use(await ProxiedGroup.start(actor))
  const client = stack.use(await proxied.group.connect())
  const wallet = client.actor(actor, "w")
  await context.with(UNSEEN, () => wallet.deposit(0n)) // opens the session
  exporter.reset()
  records.reset()
  return { proxied, wallet, [Symbol.asyncDispose]: () => stack.disposeAsync() }
}

const UNSEEN = trace.setSpanContext(context.active(), {
  traceId: "0af7651916cd43dd8448eb211c80319c",
  spanId: "b7ad6b7169203331",
  traceFlags: 0,
})

const backupsOf = (spans: ReadonlyArray<ReadableSpan>) =>
  spans.map(({ attributes }) => String(attributes["lockstep.backup"])).toSorted((a, b) => a.localeCompare(b))
const atMs = ([seconds, nanoseconds]: ReadableSpan["endTime"]): number => seconds * 1e3 + nanoseconds / 1e6
const logged = (...events: ReadonlyArray<string>) =>
  records
    .getFinishedLogRecords()
    .filter(({ eventName }) => eventName !== undefined && events.includes(eventName))

describe("a call with synchronous replication", () => {
  it("produces one trace: call, send, process, apply and one replicate span per backup", async () => {
    await using run = await setUp(synchronous)
    await run.wallet.deposit(5n)
    const [call] = named("conformance/Wallet/deposit")
    const [send] = named("send ask.main.0")
    const [processed] = named("process ask.main.0")
    const [applied] = named("apply conformance/Wallet/deposit")
    const replicated = named("replicate")
    expect(exporter.getFinishedSpans()).toHaveLength(6)
    expect(send !== undefined && isBelow(send, call)).toBe(true)
    expect(processed !== undefined && isBelow(processed, send)).toBe(true)
    expect(applied !== undefined && isBelow(applied, processed)).toBe(true)
    expect(replicated.map((span) => isBelow(span, processed))).toEqual([true, true])
    expect(backupsOf(replicated)).toEqual(run.proxied.group.backups)
    for (const span of replicated) {
      expect(span.kind).toBe(SpanKind.INTERNAL)
      expect(span.status.code).toBe(SpanStatusCode.UNSET)
      expect(span.attributes).toEqual({
        "lockstep.group": "main",
        "lockstep.partition": 0,
        "lockstep.replica": run.proxied.group.primary,
        "lockstep.backup": span.attributes["lockstep.backup"],
        "lockstep.log.seq": call?.attributes["lockstep.log.seq"],
      })
    }
    expect(exporter.getFinishedSpans().at(-1)).toBe(call)
  })

  it("has no replicate spans if it is a query", async () => {
    await using run = await setUp(synchronous)
    expect(await run.wallet.balance()).toBe(0n)
    expect(exporter.getFinishedSpans().map(({ name }) => name)).toEqual([
      "send ask.main.0",
      "apply conformance/Wallet/balance",
      "process ask.main.0",
      "conformance/Wallet/balance",
    ])
  })
})

describe("a call with asynchronous replication", () => {
  it("produces the same trace, but ends before a slow backup has the write", async () => {
    await using run = await setUp(asynchronous)
    const [near = "", far = ""] = run.proxied.group.backups
    run.proxied.slow(far, { ...OPEN, delayMs: 60 })
    await run.wallet.deposit(5n)
    expect(backupsOf(named("replicate"))).not.toContain(far)
    await expect.poll(() => backupsOf(named("replicate")), soon).toEqual([near, far].toSorted())
    const [processed] = named("process ask.main.0")
    expect(named("replicate").map((span) => isBelow(span, processed))).toEqual([true, true])
    const ended = exporter
      .getFinishedSpans()
      .map(({ name, attributes }) => attributes["lockstep.backup"] ?? name)
    expect(ended.indexOf(far)).toBeGreaterThan(ended.indexOf("conformance/Wallet/deposit"))
    expect(named("replicate").map(({ status }) => status.code)).toEqual([0, 0])
  })
})

describe("an unreachable backup", () => {
  it("is reported when it falls out of sync, in the span that waited for it, and when it is back in sync", async () => {
    await using run = await setUp(synchronous)
    const [near = "", far = ""] = run.proxied.group.backups
    const primary = await run.proxied.group.abreast()
    run.proxied.cut(far)
    await run.wallet.deposit(5n)
    await expect.poll(() => named("replicate").length, soon).toBe(2)
    const statuses = Object.fromEntries(
      named("replicate").map(({ status, attributes }) => [
        attributes["lockstep.backup"],
        [status.code, attributes["error.type"], attributes["lockstep.reason"]],
      ]),
    )
    expect(statuses).toEqual({
      [near]: [SpanStatusCode.UNSET, undefined, undefined],
      [far]: [SpanStatusCode.ERROR, "late", "late"],
    })
    run.proxied.mend(far)
    await run.proxied.group.abreast()
    const changes = logged("lockstep.backup.out_of_sync", "lockstep.backup.in_sync")
    const about = { "lockstep.replica": primary, "lockstep.backup": far, "lockstep.epoch": 1 }
    expect(
      changes.map(({ eventName, severityNumber, attributes }) => [eventName, severityNumber, attributes]),
    ).toEqual([
      [
        "lockstep.backup.out_of_sync",
        SeverityNumber.WARN,
        expect.objectContaining({ ...about, "lockstep.reason": "late", "lockstep.in_sync": 2 }),
      ],
      [
        "lockstep.backup.in_sync",
        SeverityNumber.INFO,
        expect.objectContaining({ ...about, "lockstep.in_sync": 3 }),
      ],
    ])
    // The write that the backup missed and received later has only one span.
    expect(named("replicate")).toHaveLength(2)
  })
})

describe("a primary that may degrade", () => {
  it("reports when it acknowledges writes with too few backups, and when replication is restored", async () => {
    await using run = await setUp(degrading)
    const { backups } = run.proxied.group
    const primary = await run.proxied.group.abreast()
    const events = () =>
      logged("lockstep.replication.degraded", "lockstep.replication.restored").map(
        ({ eventName, severityNumber, attributes }) => [
          eventName,
          severityNumber,
          attributes["lockstep.replica"],
        ],
      )
    for (const backup of backups) run.proxied.cut(backup)
    await run.wallet.deposit(5n)
    const degraded = ["lockstep.replication.degraded", SeverityNumber.WARN, primary]
    expect(events()).toEqual([degraded])
    for (const backup of backups) run.proxied.mend(backup)
    await run.proxied.group.abreast()
    expect(events()).toEqual([degraded, ["lockstep.replication.restored", SeverityNumber.INFO, primary]])
  })
})

describe("an unreachable primary", () => {
  it("is reported once by its successor, and ends its pending replicate spans when it learns of the failover", async () => {
    await using run = await setUp(synchronous)
    const before = await run.proxied.group.abreast()
    // The primary executes the command, but its backups do not receive the result.
    for (const backup of run.proxied.group.backups) run.proxied.slow(backup, { ...OPEN, delayMs: 5000 })
    const undecided = run.wallet.deposit(5n).then(String, String)
    await expect.poll(() => named("process ask.main.0").length, soon).toBe(1)
    run.proxied.cut(before)
    const [first = "", second = ""] = run.proxied.group.backups
    for (const backup of [first, second]) run.proxied.mend(backup)
    await expect.poll(() => logged("lockstep.failover").length, soon).toBe(1)
    const [failover] = logged("lockstep.failover")
    const next = String(failover?.attributes["lockstep.replica"])
    expect(failover?.severityNumber).toBe(SeverityNumber.WARN)
    expect(failover?.attributes).toMatchObject({
      "lockstep.master.before": before,
      "lockstep.epoch": 2,
      "lockstep.loss.window": 0,
    })
    await undecided
    await expect.poll(() => named("failover").length, soon).toBe(1)
    run.proxied.mend(before)
    await run.proxied.group.abreast()
    await expect.poll(() => named("replicate").length, soon).toBeGreaterThan(1)
    const [span] = named("failover")
    expect(span?.parentSpanContext).toBeUndefined()
    expect(span?.attributes).toMatchObject({
      "lockstep.replica": next,
      "lockstep.master.before": before,
      "lockstep.epoch": 2,
      "lockstep.loss.window": 0,
    })
    // No other replica can be elected before the old lease ends.
    expect(atMs(span?.duration ?? [0, 0])).toBeGreaterThan(700)
    const [processed] = named("process ask.main.0")
    const deposed = named("replicate").filter(({ attributes }) => attributes["lockstep.replica"] === before)
    expect(backupsOf(deposed)).toEqual([first, second].toSorted())
    for (const { status, attributes, ...rest } of deposed) {
      expect([status.code, attributes["error.type"]]).toEqual([SpanStatusCode.ERROR, "failover"])
      expect(rest.parentSpanContext?.spanId).toBe(processed?.spanContext().spanId)
    }
    expect(logged("lockstep.failover")).toHaveLength(1)
  })
})

describe("a primary that hands over", () => {
  it("is reported by its successor as a hand-over, and every call is executed and traced once", async () => {
    await using run = await setUp(synchronous)
    const before = await run.proxied.group.abreast()
    const [next = ""] = run.proxied.group.backups
    const calls = Array.from({ length: 20 }, () => run.wallet.deposit(1n))
    run.proxied.group.host(before).handOver({ to: next })
    calls.push(...Array.from({ length: 20 }, () => run.wallet.deposit(1n)))
    await Promise.all(calls)
    await expect.poll(() => run.proxied.group.primary, soon).toBe(next)
    await run.wallet.deposit(1n)
    await run.proxied.group.abreast()
    expect(await run.wallet.balance()).toBe(41n)
    const [handOver, ...others] = logged("lockstep.hand_over", "lockstep.failover")
    expect(others).toEqual([])
    expect([handOver?.eventName, handOver?.severityNumber]).toEqual([
      "lockstep.hand_over",
      SeverityNumber.INFO,
    ])
    expect(handOver?.attributes).toMatchObject({
      "lockstep.replica": next,
      "lockstep.master.before": before,
      "lockstep.epoch": 2,
    })
    expect(named("failover")).toEqual([])
    const sent = named("send ask.main.0").map((span) => span.spanContext().spanId)
    const executed = named("process ask.main.0").map((span) => span.parentSpanContext?.spanId ?? "")
    expect(executed.toSorted()).toEqual(sent.toSorted())
  })

  it("is not reported again when a replica replays the hand-over", async () => {
    await using run = await setUp(asynchronous)
    const before = await run.proxied.group.abreast()
    const [next = ""] = run.proxied.group.backups
    run.proxied.group.host(before).handOver({ to: next })
    await expect.poll(() => run.proxied.group.primary, soon).toBe(next)
    await run.proxied.group.abreast()
    await run.proxied.group.stop(before)
    await run.proxied.group.start(before)
    await run.proxied.group.abreast()
    expect(logged("lockstep.hand_over")).toHaveLength(1)
    expect(logged("lockstep.failover")).toEqual([])
    const left = logged("lockstep.backup.out_of_sync").filter(
      ({ attributes }) => attributes["lockstep.backup"] === before,
    )
    expect(
      left.map(({ severityNumber, attributes }) => [severityNumber, attributes["lockstep.reason"]]),
    ).toEqual([[SeverityNumber.INFO, "leaving"]])
  })
})
