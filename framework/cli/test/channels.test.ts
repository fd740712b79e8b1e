import { digest, GroupName, Partition } from "@lockstep/core"
import { openConnection } from "@lockstep/nats"
import { matcherOf, parseLetterId } from "@lockstep/operator/readers"
import { DEFAULT_MESSAGING_LIMITS } from "@lockstep/replication"
import type { MessagingReport } from "@lockstep/runtime"
import {
  type ActorContext,
  ActorError,
  type Client,
  Command,
  connect,
  Replicated,
  stateMachine,
} from "lockstep"
import { develop, type Development } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest"
import { METRICS } from "../../runtime/src/telemetry/metrics/metrics.ts"
import { Meters } from "../../../test/telemetry/meters.ts"
import { values } from "../../../test/telemetry/points.ts"
import { agreeOnOutbox } from "../../operator/src/readers/outbox/agreement.ts"
import { listChannels } from "../src/channels/channels.ts"
import { listDeadLetters, settleDeadLetters } from "../src/channels/dead-letters.ts"
import { parseLimits, setLimits } from "../src/channels/limits.ts"
import { describeReset } from "../src/channels/reset.ts"
import { type Target, withTarget } from "../src/channels/target.ts"
import { toDoctorCheckResult } from "../src/doctor/finding.ts"
import { checkBacklog, checkChannels, checkDeadLetters, checkLinks } from "../src/doctor/messaging.ts"
import { renderOverview } from "../../console/src/views/overview.ts"
import { observeGroup } from "../../operator/src/readers/status/observer.ts"
import { survey } from "../../operator/src/readers/status/survey.ts"
import { formatOverview } from "../src/status/terminal.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Till", version: 1, mode, group: "bank", messaging: true })
class Till {
  @Command()
  add(amount: number): void {
    if (amount < 0) throw new ActorError("Negative")
  }
}

@Replicated({ name: "Order", version: 1, mode, group: "shop", messaging: true })
class Order {
  @Command()
  pay(amounts: Array<number>, context: ActorContext): void {
    for (const amount of amounts) context.send(Till, "till").add(amount)
    context.send(Order, context.key, { after: "1 day", name: "again" }).pay([])
  }
}

/** More than one page. */
const LETTERS = 620

describe("a development server with dead letters", () => {
  let [dev, client, meters] = [] as unknown as [Development, Client, Meters] // set before the tests
  let notices: ReadonlyArray<string>

  /** Runs a command as with `--servers`, and returns its stdout. */
  async function outputOf(run: (target: Target) => Promise<void>): Promise<string> {
    const write = vi.spyOn(process.stdout, "write").mockReturnValue(true)
    onTestFinished(() => write.mockRestore())
    await withTarget({ servers: dev.servers, manifest: undefined, group: undefined, timeoutMs: 30_000 }, run)
    const text = write.mock.calls.map(([chunk]) => String(chunk)).join("")
    write.mockRestore()
    return text
  }
  const surveyOf = (group: string) => survey({ servers: dev.servers, group, patienceMs: 30_000 })

  beforeAll(async () => {
    meters = new Meters()
    dev = await develop([Order, Till])
    client = await connect({ servers: dev.servers })
    const write = vi.spyOn(process.stderr, "write").mockReturnValue(true)
    await client.actor(Order, "a").pay([1, ...Array.from({ length: LETTERS }, (_, i) => -1 - i)])
    await dev.settled()
    notices = write.mock.calls.map(([chunk]) => String(chunk))
    write.mockRestore()
  }, 60_000)

  afterAll(async () => {
    await client.close()
    await dev.close()
    await meters[Symbol.asyncDispose]()
  })

  it("prints a dead letter once, although three replicas report it", () => {
    expect(notices[0]).toContain("from shop:Order to Till/add failed with Negative")
    expect(notices).toEqual([...new Set(notices)])
  })

  it("exports the figures as metrics", async () => {
    const totals = async (metric: Parameters<typeof values>[1]) =>
      (await meters.collect())
        .filter(({ name, attributes }) => name === metric.name && attributes["lockstep.replica"] === "r1")
        .reduce((sum, { value }) => sum + Number(value), 0)
    await expect.poll(() => totals(METRICS.deadLetters)).toBe(LETTERS)
    expect(await totals(METRICS.messagesExecuted)).toBe(LETTERS + 1)
    expect(await totals(METRICS.timers)).toBe(1)
    expect((await values(meters, METRICS.classBacklog))["r1 Till"]).toBeGreaterThan(32 * LETTERS)
    const exported = new Set((await meters.collect()).map(({ name }) => name))
    expect(
      Object.values(METRICS).filter(({ name }) => name.includes(".messaging.") && !exported.has(name)),
    ).toEqual([])
  })

  it("lists the channel and every page of the dead letters, also after malformed queries", async () => {
    await using connection = await openConnection({ servers: dev.servers, name: "test" })
    for (const question of ["null", '{"_tag":"Resumption"}', '{"_tag":"Later"}', "{"])
      connection.publish(
        "status.bank",
        Buffer.from(`{"query":"q","partition":0,"appliedMin":0,"question":${question}}`.padEnd(99)),
      )
    expect(await outputOf((target) => listChannels(target, { json: false }))).toMatch(
      /shop\/0 +bank\/0 +1 +1 +in step\n$/,
    )
    const lines = await outputOf((target) =>
      listDeadLetters(target, { ids: [], after: undefined, limit: 0, json: true }),
    )
    expect(
      lines
        .trim()
        .split("\n")
        .map((line) => JSON.parse(line).arguments),
    ).toEqual(Array.from({ length: LETTERS }, (_, i) => `[ ${-1 - i} ]`))
  })

  it("warns of dead letters, and finds a link that is missing on one side, and a missing permission", async () => {
    const [shop, bank] = await Promise.all([surveyOf("shop"), surveyOf("bank")])
    const resultOf = (found: Parameters<typeof toDoctorCheckResult>[1]) => toDoctorCheckResult("", found)
    expect(resultOf(checkDeadLetters(bank))).toMatchObject({
      result: "warning",
      findings: [{ found: "620 dead letters wait for an operator" }],
    })
    expect([
      ...checkLinks([["shop", "bank"]], [shop, bank]),
      ...checkChannels(bank),
      ...checkBacklog(bank),
    ]).toEqual([])
    const unlinked = JSON.parse(
      JSON.stringify(bank, (name, value: unknown) => (name === "links" ? [] : value)),
    )
    expect(resultOf(checkLinks([], [shop, unlinked])).findings).toMatchObject([
      { found: expect.stringContaining("one-sided: bank lacks it") },
    ])
    const replicas = bank.replicas.map((one) => ({ ...one, forbiddenChannels: ["channel.bank.*.shop.0.r0"] }))
    expect(resultOf(checkChannels({ ...bank, replicas: replicas.slice(0, 2) }))).toMatchObject({
      result: "failed",
      findings: [{ found: expect.stringContaining("forbidden replica r0") }, {}],
    })
  })

  it("shows a full backlog until the dead letters are dropped", async () => {
    const limits = await outputOf((target) =>
      setLimits(target, parseLimits(["class-backlog-bytes=16k"]), { json: false }),
    )
    expect(limits).toMatch(/classBacklogBytes +16 KiB +16 KiB/)
    await using observer = await observeGroup({ servers: dev.servers, group: "bank" })
    const full = await observer.look()
    expect(formatOverview(full)).toMatch(
      /^bank: degraded\n {2}the backlog of Till in partition 0 is .* of 16 KiB, so callers' commands are refused/,
    )
    expect(renderOverview(full, []).source).toContain('<span class="badge bad">620</span>')
    await expect(client.actor(Till, "till").add(1)).rejects.toMatchObject({ name: "Overloaded" })
    const drop = { action: "Drop", ids: [], all: true } as const
    expect(await outputOf((target) => settleDeadLetters(target, { ...drop, dryRun: true }))).toContain(
      "would drop 620",
    )
    expect(await outputOf((target) => settleDeadLetters(target, { ...drop, dryRun: false }))).toBe(
      "bank/0: dropped 620 dead letters\n",
    )
    expect(await observer.look()).toMatchObject({
      health: "healthy",
      messaging: [{ deadLetters: 0, backlogBytes: 0 }],
    })
    await expect.poll(() => values(meters, METRICS.classBacklog)).toMatchObject({ "r1 Till": 0 })
  })
})

const at = (number: number, history = "") => ({
  number,
  hash: digest(`${history}${number}`),
  timeUs: number * 1e6,
})
const BANK = { group: GroupName("bank"), partition: Partition(0) }

function reportOf(last: number, changes: Partial<MessagingReport> = {}): MessagingReport {
  const settings = { revision: 0, changeId: "", links: [], limits: DEFAULT_MESSAGING_LIMITS, isPaused: false }
  const counts = {
    backlogBytes: last,
    inbox: 0,
    timers: 0,
    deadLetters: 0,
    executed: 0,
    stalledChannels: 0,
    omittedChannels: 0,
    openRuns: 0,
    suspendedRuns: 0,
  }
  const outbound = [{ to: BANK, trimmed: at(1), last: at(last), isStalled: false }]
  return {
    settings,
    position: 0,
    committed: 0,
    classBacklogBytes: {},
    acceptsWorkflows: false,
    rescuesRuns: true,
    ...counts,
    outbound,
    inbound: [],
    ...changes,
  }
}

function byVoter(...reports: ReadonlyArray<MessagingReport>): ReadonlyMap<string, MessagingReport> {
  return new Map(reports.map((report, index) => [`r${index}`, report]))
}

describe("the reports of three voters", () => {
  it("are not swayed by one that invents figures, channels and a stall", () => {
    const channel = { to: BANK, trimmed: at(1, "x"), last: at(99), isStalled: true }
    const invented = { from: BANK, cursor: at(5) }
    const lie = reportOf(1e9, {
      deadLetters: 7,
      classBacklogBytes: { X: 1 },
      outbound: [channel, channel],
      inbound: [invented, invented],
    })
    expect(agreeOnOutbox(byVoter(lie, reportOf(3), reportOf(3)), 2)).toEqual(
      agreeOnOutbox(byVoter(reportOf(3), reportOf(3)), 2),
    )
    expect(agreeOnOutbox(byVoter(lie), 2)).toBeUndefined()
  })

  it("give the position that two have reached, but no hash, while the position moves", () => {
    expect(agreeOnOutbox(byVoter(reportOf(5), reportOf(3), reportOf(4)), 2)?.outbound).toMatchObject([
      { trimmed: { ...at(1), isExact: true }, last: { number: 4, isExact: false } },
    ])
  })
})

it("a reset names what a restored receiver has lost, and what a restored sender skips", () => {
  expect(describeReset(at(3), { position: at(8), trimmed: 8, skipped: [], countedUpTo: 8 }).slice(1)).toEqual(
    [
      "Lost: the receiver lacks batches 4 to 8, which the sender no longer keeps.",
      "Delivery goes on with batch 9.",
    ],
  )
  expect(
    describeReset(at(8), { position: at(5), trimmed: 4, skipped: [["Till.add", 2]], countedUpTo: 5 }).slice(
      1,
    ),
  ).toEqual([
    "Orphaned: the receiver has executed batches 6 to 8, which the sender no longer knows of.",
    "Skipped: batch 5, which the receiver may have executed already:",
    "  2 × Till.add",
    "Delivery goes on with batch 6.",
  ])
})

describe("an operator's input", () => {
  it("sets limits with units, and is refused without one", () => {
    expect(
      parseLimits(["eventRetentionMs=30days", "hops=2,000", "eventBytes=1.5 GiB", "perEntry=default"]),
    ).toEqual({
      eventRetentionMs: 30 * 86_400_000,
      hops: 2000,
      eventBytes: 1.5 * 2 ** 30,
      perEntry: 1000,
    })
    for (const text of [
      "classBacklogBytes=128",
      "hops=1,5",
      "hops=0",
      "hops=2MiB",
      "hop=3",
      "hops",
      "eventRetentionMs=30",
    ])
      expect(() => parseLimits([text])).toThrow("Nothing was changed.")
  })

  it("names a dead letter by its number alone only if there is one partition", () => {
    const group = { name: BANK.group, partitions: [Partition(0)] }
    expect(parseLetterId("17", [group])).toEqual({ ...BANK, number: 17 })
    expect(() => parseLetterId("17", [{ ...group, partitions: [Partition(0), Partition(1)] }])).toThrow(
      "not the id",
    )
    expect(() => parseLetterId("bank/1/17", [group])).toThrow("not the id")
  })

  it("selects dead letters by all its filters", () => {
    const letter = {
      number: 1,
      messageId: "",
      kind: "message",
      args: "",
      code: "Closed",
      detail: "",
      sender: { group: "shop", type: "Order", key: "a" },
      target: { type: "Till", key: "b", method: "add" },
      failedAtMs: Date.parse("2020-03-01T12:00Z"),
    }
    const all = {
      to: "Till",
      key: "b",
      from: "shop:Order",
      code: "Closed",
      since: "2020-03-01 12:00",
      before: "30m",
    }
    expect(matcherOf(all)(letter)).toBe(true)
    for (const other of [
      { to: "Till.open" },
      { key: "a" },
      { from: "bank" },
      { code: "" },
      { since: "2h" },
      { before: "2020-03-01" },
    ])
      expect(matcherOf({ ...all, ...other })(letter)).toBe(false)
    expect(() => matcherOf({ before: "5" })).toThrow("neither a time nor an age")
  })
})
