import { randomBytes } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import { type Context, context, ROOT_CONTEXT, trace, TraceFlags } from "@opentelemetry/api"
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks"
import { OTLPTraceExporter } from "@opentelemetry/exporter-trace-otlp-proto"
import { resourceFromAttributes } from "@opentelemetry/resources"
import { BatchSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace"
import { type Client, Diverged, LockstepError, NoQuorum, OutcomeUnknown } from "lockstep"
import { afterEach, describe, expect, it } from "vitest"
import { MODES } from "../conformance/modes.ts"
import { walletIn } from "../conformance/wallet.ts"
import { ProcessGroup } from "../groups/processes.ts"
import { Incarnations } from "../telemetry/incarnations.ts"
import { Receiver } from "../telemetry/receiver.ts"
import { findTraceProblems } from "../telemetry/trace-checker.ts"

const soon = { timeout: 60_000 }

/** Makes traced calls. Each has its own trace, and is retried until it succeeds. */
class Traced {
  /** Ids of parent spans that belong to other services. */
  readonly outside = new Set<string>()
  /** The number of retries, by trace id. */
  readonly retries = new Map<string, number>()
  answered = 0
  #count = 0

  async call(client: Client, made: () => Promise<unknown>): Promise<void> {
    const above = this.#count++ % 2 === 0 ? this.#request() : this.#elsewhere()
    for (let attempt = made; ;)
      try {
        await context.with(above, attempt)
        break
      } catch (error) {
        attempt = this.#after(error, { client, made, above })
      }
    trace.getSpan(above)?.end()
    this.answered++
  }

  async progress(calls: number): Promise<void> {
    const goal = this.answered + calls
    await expect.poll(() => this.answered, soon).toBeGreaterThanOrEqual(goal)
  }

  /** Returns the next attempt: a new call if the last had no effect, a retry if its outcome is unknown. */
  #after(
    error: unknown,
    { client, made, above }: { client: Client; made: () => Promise<unknown>; above: Context },
  ): () => Promise<unknown> {
    if (error instanceof LockstepError && error.tookEffect === "no") return made
    if (!isUndecided(error)) throw error
    const id = trace.getSpanContext(above)?.traceId ?? ""
    this.retries.set(id, (this.retries.get(id) ?? 0) + 1)
    return () => client.retry(error)
  }

  #request(): Context {
    return trace.setSpan(ROOT_CONTEXT, trace.getTracer("test").startSpan("a request"))
  }

  /** Returns a context whose parent span belongs to a service that exports elsewhere. */
  #elsewhere(): Context {
    const spanId = randomBytes(8).toString("hex")
    this.outside.add(spanId)
    const traceId = randomBytes(16).toString("hex")
    return trace.setSpanContext(ROOT_CONTEXT, {
      traceId,
      spanId,
      traceFlags: TraceFlags.SAMPLED,
      isRemote: true,
    })
  }
}

function isUndecided(error: unknown): error is NoQuorum | OutcomeUnknown | Diverged {
  return error instanceof NoQuorum || error instanceof OutcomeUnknown || error instanceof Diverged
}

/** Exports this process's spans over OTLP, as a replica does. */
function tracing(url: string): TracerProvider {
  const exporter = new OTLPTraceExporter({ url: `${url}/v1/traces` })
  const provider = new TracerProvider({
    resource: resourceFromAttributes({ "service.instance.id": "caller" }),
    spanProcessors: [new BatchSpanProcessor({ exporter, maxQueueSize: 100_000 })],
  })
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  trace.setGlobalTracerProvider(provider)
  return provider
}

afterEach(() => {
  trace.disable()
  context.disable()
})

/** Exporter settings by replica. r1 uses the defaults. */
const EXPORTER_SETTINGS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  r0: { OTEL_EXPORTER_OTLP_PROTOCOL: "http/json" },
  r2: { OTEL_EXPORTER_OTLP_COMPRESSION: "gzip" },
}

/**
 * Leaves out two settings. The crash fault model produces the same trace as the Byzantine one. Multi-master
 * callers may have to wait for their killed replica, and this test needs them to continue.
 */
const SETTINGS = Object.entries(MODES).filter(
  ([name]) => !["state machine, replicas may crash", "multi-master"].includes(name),
)

describe.each(SETTINGS)("%s", (name, mode) => {
  it("produces one trace per call, without duplicate spans, across kills, replays and retries", async () => {
    await using receiver = await Receiver.start()
    const incarnations = new Incarnations(["r0", "r1", "r2"])
    await using group = await ProcessGroup.start({
      module: new URL("../telemetry/wallet-replica.ts", import.meta.url),
      disks: true,
      settings: { createCheckpointEveryBatches: 40, determinism: "checked" },
      env: {
        MODE: name,
        OTEL_EXPORTER_OTLP_ENDPOINT: receiver.url,
        OTEL_BSP_SCHEDULE_DELAY: "50",
        OTEL_METRICS_EXPORTER: "none",
        OTEL_LOGS_EXPORTER: "none",
      },
      each: (replica) => ({ env: EXPORTER_SETTINGS[replica] ?? {} }),
    })
    const hasPrimary = mode.traits.executes === "primary"
    const primary = hasPrimary ? await group.inSync() : undefined
    const provider = tracing(receiver.url)
    const actor = walletIn(mode)
    const client = await group.connect()
    const hasty = await group.connect({ limits: { deadlineMs: 400 } })
    const traced = new Traced()
    const stop = new AbortController()
    await traced.call(hasty, () => hasty.actor(actor, "late").deposit(1n))
    const open: Array<Promise<void>> = []
    const paying = [0, 1, 2].map(async (i) => {
      const wallet = client.actor(actor, `w${i}`)
      for (; !stop.signal.aborted; await sleep(15))
        await (open[i] = traced.call(client, () => wallet.deposit(1n)))
    })
    await traced.progress(60)

    // The primary goes first, if there is one. The last replica is stopped gracefully.
    const victims = group.replicas.toSorted((a, b) => Number(b === primary) - Number(a === primary))
    for (const [index, victim] of victims.entries()) {
      await (index === 2 ? victim.stop() : incarnations.kill(victim))
      await traced.progress(30)
      await incarnations.begin(victim)
      await Promise.all(open) // a leaderless call that meets two faults may stay unknown forever
      if (hasPrimary) await group.inSync()
    }
    // A client without recent contact to replicas may send nothing, and then has nothing to retry.
    await traced.call(hasty, () => hasty.actor(actor, "late").deposit(1n))
    // No replica replies in time, and then all of them do.
    for (const replica of group.replicas) replica.pause()
    const late = traced.call(hasty, () => hasty.actor(actor, "late").deposit(1n))
    await expect.poll(() => traced.retries.size, soon).toBeGreaterThan(0)
    for (const replica of group.replicas) replica.resume()
    await late
    // A restarted server loses only unacknowledged writes.
    await group.server.restart()
    await traced.progress(30)
    stop.abort()
    await Promise.all(paying)
    await client.close()
    await hasty.close()
    await Promise.all(group.replicas.map((replica) => replica.stop()))
    await provider.shutdown()

    const { outside, retries } = traced
    const wrong = findTraceProblems({
      spans: receiver.spans,
      incarnations: incarnations.of,
      fetched: group.replicas.flatMap(({ replica, log }) =>
        log.flatMap(({ event, seq }, i) => {
          const from = log.slice(0, i).findLast((one) => one["event"] === "restored")?.["seq"] ?? 0
          return event === "installed" ? { replica, from: Number(from), to: Number(seq) } : []
        }),
      ),
      outside,
      retries,
      isVoted: mode.traits.decides === "votes",
    })
    expect(wrong).toEqual([])
    expect(receiver.refused).toEqual([])
    expect(receiver.spans.length).toBeGreaterThan(traced.answered)
  }, 240_000)
})
