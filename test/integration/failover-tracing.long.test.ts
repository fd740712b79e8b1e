import { context, trace } from "@opentelemetry/api"
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks"
import {
  InMemorySpanExporter,
  type ReadableSpan,
  SimpleSpanProcessor,
  TracerProvider,
} from "@opentelemetry/sdk-trace"
import { type Client, OutcomeUnknown } from "lockstep"
import { handOver } from "lockstep/admin"
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { Receiver } from "../telemetry/receiver.ts"
import { OnceLedger } from "./primary-ledger.ts"

vi.setConfig({ testTimeout: 240_000 })
const soon = { timeout: 60_000, interval: 20 }
const exporter = new InMemorySpanExporter()
const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] })
const contexts = new AsyncLocalStorageContextManager()
beforeAll(() => {
  context.setGlobalContextManager(contexts.enable())
  trace.setGlobalTracerProvider(provider)
})
beforeEach(() => exporter.reset())
afterAll(async () => {
  trace.disable()
  context.disable()
  await provider.shutdown()
})

/** A group that exports its spans to a receiver. */
class Site implements AsyncDisposable {
  readonly receiver: Receiver
  readonly group: ProcessGroup

  private constructor(receiver: Receiver, group: ProcessGroup) {
    this.receiver = receiver
    this.group = group
  }

  static async start(replication: "synchronous" | "asynchronous"): Promise<Site> {
    const receiver = await Receiver.start()
    const group = await ProcessGroup.start({
      module: new URL("primary-ledger.ts", import.meta.url),
      disks: true,
      env: {
        REPLICATION: replication,
        OTEL_EXPORTER_OTLP_ENDPOINT: receiver.url,
        OTEL_EXPORTER_OTLP_PROTOCOL: "http/json",
        OTEL_BSP_SCHEDULE_DELAY: "20",
        OTEL_METRICS_EXPORTER: "none",
        OTEL_LOGS_EXPORTER: "none",
      },
    })
    return new Site(receiver, group)
  }

  named(name: string): ReadonlyArray<ExportedSpan> {
    return this.receiver.spans
      .filter(({ span }) => span.name === name)
      .map(({ instance, span }) => ({
        instance,
        trace: span.traceId,
        id: span.spanId,
        parent: span.parentSpanId ?? "",
        attributes: new Map(span.attributes.map(({ key, value }) => [key, Object.values(value)[0]])),
      }))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.group[Symbol.asyncDispose]()
    await this.receiver[Symbol.asyncDispose]()
  }
}

const compare = (a: string, b: string): number => a.localeCompare(b)

interface ExportedSpan {
  readonly instance: string
  readonly trace: string
  readonly id: string
  readonly parent: string
  readonly attributes: ReadonlyMap<string, unknown>
}

/** Callers that record entries until stopped, and retry calls whose outcome is unknown. */
class Callers {
  readonly answered: Array<string> = []
  readonly #running: Promise<ReadonlyArray<void>>
  #isStopped = false

  constructor(client: Client) {
    this.#running = Promise.all(Array.from({ length: 6 }, (_, i) => this.#call(client, `key-${i}`)))
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#running
  }

  async #call(client: Client, key: string): Promise<void> {
    const ledger = client.actor(OnceLedger, key)
    for (let i = 0; !this.#isStopped; i++) {
      const id = `${key}/${i}`
      await ledger.record(id).catch((error: unknown) => {
        if (error instanceof OutcomeUnknown) return client.retry(error)
        throw error
      })
      this.answered.push(id)
    }
  }
}

const sentBy = (): ReadonlyMap<string, ReadableSpan> =>
  new Map(
    exporter
      .getFinishedSpans()
      .filter(({ name }) => name === "send ask.main.0")
      .map((span) => [span.spanContext().spanId, span]),
  )

/**
 * Checks that no span is duplicated and each has the right parent. Returns the `process` spans by `send`
 * span.
 */
function checkTree(site: Site): ReadonlyMap<string, ReadonlyArray<ExportedSpan>> {
  const all = site.receiver.spans.map(({ span }) => span.spanId)
  expect(new Set(all).size).toBe(all.length)
  const sent = sentBy()
  const processed = site.named("process ask.main.0")
  expect(processed.filter(({ parent, trace: id }) => sent.get(parent)?.spanContext().traceId !== id)).toEqual(
    [],
  )
  const byReplica = processed.map(({ instance, parent }) => `${instance} ${parent}`)
  expect(new Set(byReplica).size).toBe(byReplica.length)
  const executed = new Map(processed.map((span) => [span.id, span]))
  const below = [...site.named("replicate"), ...site.named("apply test/OnceLedger/record")]
  const astray = below.filter(({ parent, trace: id, instance }) => {
    const above = executed.get(parent)
    // A killed process loses the spans that it had not exported.
    return above !== undefined && (above.trace !== id || above.instance !== instance)
  })
  expect(astray).toEqual([])
  const toBackup = site.named("replicate").map(({ parent, attributes }) => {
    return `${parent} ${String(attributes.get("lockstep.backup"))}`
  })
  expect(new Set(toBackup).size).toBe(toBackup.length)
  return Map.groupBy(processed, ({ parent }) => parent)
}

describe.each(["synchronous", "asynchronous"] as const)("replica processes, %s", (replication) => {
  it("export each call once, from the replica that executed it, across a kill, a restart and a hand-over", async () => {
    await using site = await Site.start(replication)
    const { group } = site
    const first = await group.inSync()
    await using client = await group.connect()
    const callers = new Callers(client)
    const progress = async (more: number) => {
      const goal = callers.answered.length + more
      await expect.poll(() => callers.answered.length, soon).toBeGreaterThan(goal)
    }
    await progress(60)
    await first.kill()
    await progress(60)
    await first.start()
    const second = await group.inSync()
    expect(second.replica).not.toBe(first.replica)
    const backup = group.replicas.find(
      ({ replica }) => replica !== first.replica && replica !== second.replica,
    )
    await backup?.kill()
    await progress(60)
    await backup?.start()
    await group.inSync()
    await handOver({ servers: group.servers, to: first.replica })
    await progress(60)
    await callers.stop()
    await group.inSync()
    // Once the last call's trace is complete, all earlier spans have been exported.
    await client.actor(OnceLedger, "last").record("last")
    const last = [...sentBy().keys()].at(-1)
    const lastOf = () => site.named("process ask.main.0").find(({ parent }) => parent === last)
    await expect.poll(() => lastOf()?.instance, soon).toBe(first.replica)
    // Looked up once: a search per span would block the receiver until exports time out.
    const executedLast = lastOf()?.id
    const backups = () =>
      site
        .named("replicate")
        .filter(({ parent }) => parent === executedLast)
        .map(({ attributes }) => String(attributes.get("lockstep.backup")))
    const others = group.names.filter((replica) => replica !== first.replica)
    await expect.poll(() => backups().toSorted(compare), soon).toEqual(others)
    const executed = checkTree(site)
    expect([...executed.keys()].length).toBeGreaterThan(150)
    const failovers = site.named("failover")
    expect(failovers.map(({ instance, parent }) => [instance, parent])).toEqual([[second.replica, ""]])
    expect(failovers[0]?.attributes.get("lockstep.master.before")).toBe(first.replica)
    // Calls that waited for the killed backup record it as late.
    const unheld = site.named("replicate").filter(({ attributes }) => attributes.get("error.type") === "late")
    expect(unheld.map(({ attributes }) => attributes.get("lockstep.backup"))).toContain(backup?.replica)
  })
})
