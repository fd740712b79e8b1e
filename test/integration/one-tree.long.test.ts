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
import { Lives } from "../telemetry/lives.ts"
import { Receiver } from "../telemetry/receiver.ts"
import { wrongIn } from "../telemetry/tree.ts"

const soon = { timeout: 60_000 }

/** Calls that are traced: each has a trace of its own, and is asked for again until there is an answer. */
class Traced {
  /** Ids of spans that others made. */
  readonly outside = new Set<string>()
  /** How often a call was retried, by the id of its trace. */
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

  /** What was not executed is called anew; what may have been is asked for. */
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

  /** Below a span of somebody who exports to somebody else. */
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

/** What this process tells is exported as a replica's is. */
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

/** How replicas export; the one that is not named does as is the default. */
const DIALECTS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  r0: { OTEL_EXPORTER_OTLP_PROTOCOL: "http/json" },
  r2: { OTEL_EXPORTER_OTLP_COMPRESSION: "gzip" },
}

/**
 * Replicas that may crash make the same tree as those that may lie. Multi-master callers may have to wait for
 * their killed replica, and this test needs them to go on.
 */
const SETTINGS = Object.entries(MODES).filter(
  ([name]) => !["state machine, replicas may crash", "multi-master"].includes(name),
)

describe.each(SETTINGS)("%s", (name, mode) => {
  it("is told of in one tree for each call, and nothing twice, while replicas are killed and replay, and calls are retried", async () => {
    await using receiver = await Receiver.start()
    const lives = new Lives(["r0", "r1", "r2"])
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
      each: (replica) => ({ env: DIALECTS[replica] ?? {} }),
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

    // the primary first, where there is one; the last one can say good-bye
    const victims = group.replicas.toSorted((a, b) => Number(b === primary) - Number(a === primary))
    for (const [index, victim] of victims.entries()) {
      await (index === 2 ? victim.stop() : lives.kill(victim))
      await traced.progress(30)
      await lives.begin(victim)
      await Promise.all(open) // a call to quorums that meets two faults may stay unknown for good
      if (hasPrimary) await group.inSync()
    }
    // a caller that has not heard of replicas lately may send nothing, and then has nothing to retry
    await traced.call(hasty, () => hasty.actor(actor, "late").deposit(1n))
    // nobody answers in time, and then everybody does
    for (const replica of group.replicas) replica.pause()
    const late = traced.call(hasty, () => hasty.actor(actor, "late").deposit(1n))
    await expect.poll(() => traced.retries.size, soon).toBeGreaterThan(0)
    for (const replica of group.replicas) replica.resume()
    await late
    // the log's server forgets nothing but what it has not answered yet
    await group.server.restart()
    await traced.progress(30)
    stop.abort()
    await Promise.all(paying)
    await client.close()
    await hasty.close()
    await Promise.all(group.replicas.map((replica) => replica.stop()))
    await provider.shutdown()

    const { outside, retries } = traced
    const wrong = wrongIn({
      spans: receiver.spans,
      lives: lives.of,
      outside,
      retries,
      isVoted: mode.traits.decides === "votes",
    })
    expect(wrong).toEqual([])
    expect(receiver.refused).toEqual([])
    expect(receiver.spans.length).toBeGreaterThan(traced.answered)
  }, 240_000)
})
