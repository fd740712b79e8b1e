import { spawn } from "node:child_process"
import { once } from "node:events"
import { context, ROOT_CONTEXT, trace } from "@opentelemetry/api"
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks"
import { OTLPTraceExporter } from "@opentelemetry/exporter-trace-otlp-proto"
import {
  AlwaysOffSampler,
  BatchSpanProcessor,
  ParentBasedSampler,
  type Sampler,
  TraceIdRatioBasedSampler,
  TracerProvider,
} from "@opentelemetry/sdk-trace"
import { killOnParentExit, type Server, startServer } from "lockstep/develop"
import { callAll, latencies } from "./callers.ts"
import { MODE, Voted } from "./counter.ts"
import { cpuMs } from "./cpu.ts"
import { BenchGroup } from "./group.ts"
import { median, percentile, spread } from "./statistics.ts"
import type { Scale } from "./scale.ts"
import { count, microseconds, milliseconds, plusMinus, type Row, type Table } from "./table.ts"

/** The numbers of callers for throughput: a moderate load, and saturation. */
const FEW = 64
const MANY = 4096
const OPEN = [FEW, MANY] as const
const KEYS = Array.from({ length: 1000 }, (_, i) => `key-${i}`)
const SHARE = 0.01
/** The number of sequential calls per request. */
const CALLS_OF_REQUEST = 10

/**
 * Measures state machine calls with and without OpenTelemetry in the caller and replicas, in interleaved
 * rounds.
 */
export async function measureTracing(scale: Scale): Promise<Table> {
  const rounds = scale === "quick" ? 3 : 15
  const work =
    scale === "quick"
      ? { calls: 300, [FEW]: 10_000, [MANY]: 100_000 }
      : { calls: 500, [FEW]: 40_000, [MANY]: 200_000 }
  await using server = await startServer()
  await using sink = await startSink()
  const start = (group: string, telemetry: Readonly<Record<string, string>>): Promise<BenchGroup> =>
    BenchGroup.start({
      server,
      group,
      module: "counter.ts",
      env: { [MODE]: "state machine", ...telemetry },
      checkpointEveryBatches: 1000,
      logBytesMax: 1024 ** 3,
    })
  await using plain = await start("plain", {})
  await using traced = await start("traced", {
    OTEL_EXPORTER_OTLP_ENDPOINT: sink.url,
    OTEL_METRICS_EXPORTER: "none",
    OTEL_LOGS_EXPORTER: "none",
  })
  const subjects = variants(plain, traced).map((variant) => new Subject(variant, server))
  for (let round = 0; round <= rounds; round++)
    for (const subject of subjects) {
      // Round 0 is a warm-up, and is discarded.
      await subject.measure(work, sink.url, round > 0 ? "counted" : "forgotten")
      process.stderr.write(".")
    }
  process.stderr.write("\n")
  const ratios = (of: Subject): ReadonlyArray<string> => {
    const by = subjects.find(({ variant: { name } }) => name === of.variant.by)
    return by === undefined ? [] : OPEN.map((open) => of.by(by, open))
  }
  return {
    title: "Tracing",
    settings: {
      rounds,
      calls: `${count(work.calls)} one at a time, ${count(work[FEW])} by ${count(FEW)} callers, ${count(work[MANY])} by ${count(MANY)}, over ${count(KEYS.length)} keys`,
      requests: `each makes ${count(CALLS_OF_REQUEST)} sequential calls inside its own span`,
    },
    columns: [
      { title: "p50", figure: "p50Ms", format: milliseconds },
      { title: "", figure: "p50Spread", format: plusMinus },
      ...OPEN.flatMap((open) => [
        { title: `calls/s, ${count(open)} open`, figure: `perSecond${open}`, format: count },
        { title: "", figure: `perSecond${open}Spread`, format: plusMinus },
        { title: "CPU: caller", figure: `callerUs${open}`, format: microseconds },
        { title: "replica", figure: `replicaUs${open}`, format: microseconds },
        { title: "all", figure: `allUs${open}`, format: microseconds },
        { title: "", figure: `allUs${open}Spread`, format: plusMinus },
      ]),
    ],
    rows: subjects.map((subject) => subject.row()),
    notes: [
      "Medians of rounds (spread). CPU is per call: in the caller, in one replica, and in all processes except the OTLP receiver, which discards its input.",
      ...subjects.flatMap(ratios),
    ],
  }
}

/** One tracing configuration. */
interface Variant {
  readonly name: string
  readonly group: BenchGroup
  /** Samples the callers' requests. If unset, calls have no parent span. */
  readonly requests?: Sampler
  /** Samples calls outside a request. If unset, calls are not traced. */
  readonly calls?: Sampler
  readonly compactTraces?: boolean
  /** The name of the baseline variant: the same program with untraced calls. */
  readonly by?: string
}

function variants(plain: BenchGroup, traced: BenchGroup): ReadonlyArray<Variant> {
  const never = new AlwaysOffSampler()
  const some = new TraceIdRatioBasedSampler(SHARE)
  return [
    { name: "no SDK", group: plain },
    { name: "requests traced, none sampled", group: plain, requests: never },
    {
      name: "and their calls",
      group: traced,
      requests: never,
      calls: never,
      by: "requests traced, none sampled",
    },
    { name: "requests traced, 1 % sampled", group: plain, requests: some },
    {
      name: "and their calls, 1 % sampled",
      group: traced,
      requests: some,
      calls: never,
      by: "requests traced, 1 % sampled",
    },
    {
      name: "and their calls, 1 % sampled, compact",
      group: traced,
      requests: some,
      calls: never,
      compactTraces: true,
      by: "requests traced, 1 % sampled",
    },
    { name: "each call a root, none sampled", group: traced, calls: never, by: "no SDK" },
  ]
}

interface Work extends Readonly<Record<typeof FEW | typeof MANY, number>> {
  readonly calls: number
}

/** One round's figures at one concurrency. CPU is in microseconds per call, and undefined without /proc. */
interface RoundFigures {
  readonly perSecond: number
  readonly callerUs: number | undefined
  readonly replicaUs: number | undefined
  readonly allUs: number | undefined
}

/** One tracing configuration and its measurements. */
class Subject {
  readonly variant: Variant
  readonly #server: Server
  readonly #p50Ms: Array<number> = []
  readonly #found: Readonly<Record<typeof FEW | typeof MANY, Array<RoundFigures>>> = { [FEW]: [], [MANY]: [] }

  constructor(variant: Variant, server: Server) {
    this.variant = variant
    this.#server = server
  }

  async measure(work: Work, sinkUrl: string, round: "counted" | "forgotten"): Promise<void> {
    const { group, compactTraces = false } = this.variant
    await using client = await group.connectAnother({ compactTraces })
    const counters = KEYS.map((key) => client.actor(Voted, key))
    await using sdk = register(this.variant, sinkUrl)
    const requests = { calls: CALLS_OF_REQUEST, within: sdk.within }
    const call = async (i: number): Promise<unknown> => counters[i % counters.length]?.add(1)
    // Idle replicas have released memory. This warm-up lets both groups get it back before they are timed.
    await callAll({ calls: work[MANY], open: MANY, requests }, call)
    const sorted = (await latencies(work.calls, call)).toSorted((a, b) => a - b)
    if (round === "counted") this.#p50Ms.push(percentile(sorted, 0.5))
    for (const open of OPEN) {
      const before = this.#cpuMs()
      const tookMs = await callAll({ calls: work[open], open, requests }, call)
      const after = this.#cpuMs()
      const of = (name: keyof typeof before): number | undefined =>
        perCallUs(before[name], after[name], work[open])
      if (round === "counted")
        this.#found[open].push({
          perSecond: work[open] / (tookMs / 1000),
          callerUs: of("caller"),
          replicaUs: of("replica"),
          allUs: of("all"),
        })
    }
  }

  row(): Row {
    const figures: Record<string, number | undefined> = {
      p50Ms: median(this.#p50Ms),
      p50Spread: spread(this.#p50Ms),
    }
    for (const open of OPEN)
      for (const name of ["perSecond", "callerUs", "replicaUs", "allUs"] as const) {
        const values = this.#found[open].flatMap((found) => found[name] ?? [])
        if (values.length === 0) continue
        figures[`${name}${open}`] = median(values)
        figures[`${name}${open}Spread`] = spread(values)
      }
    return { name: this.variant.name, figures }
  }

  /** Compares with another variant, round by round. */
  by(other: Subject, open: typeof FEW | typeof MANY): string {
    const ratio = (name: "perSecond" | "allUs"): string => {
      const ratios = this.#found[open].flatMap((found, round) => {
        const [mine, others] = [found[name], other.#found[open][round]?.[name]]
        return mine === undefined || others === undefined ? [] : mine / others
      })
      return ratios.length === 0
        ? "–"
        : `${median(ratios).toFixed(3)} (±${(spread(ratios) * 100).toFixed(1)} %)`
    }
    return `${this.variant.name} / ${other.variant.name}, ${count(open)} open: throughput ${ratio("perSecond")}, total CPU ${ratio("allUs")}`
  }

  /** The CPU time so far of the caller, of an average replica, and of all processes including the server. */
  #cpuMs(): Readonly<Record<"caller" | "replica" | "all", number | undefined>> {
    const { group } = this.variant
    const caller = cpuMs(process.pid)
    const replicas = group.names.map((name) => cpuMs(group.replica(name).pid))
    const all = [caller, ...replicas, cpuMs(this.#server.pid)]
    return { caller, replica: mean(replicas), all: sum(all) }
  }
}

function perCallUs(
  beforeMs: number | undefined,
  afterMs: number | undefined,
  calls: number,
): number | undefined {
  return beforeMs === undefined || afterMs === undefined ? undefined : ((afterMs - beforeMs) * 1000) / calls
}

function sum(values: ReadonlyArray<number | undefined>): number | undefined {
  const known = values.filter((value) => value !== undefined)
  return known.length < values.length ? undefined : known.reduce((total, value) => total + value, 0)
}

function mean(values: ReadonlyArray<number | undefined>): number | undefined {
  const total = sum(values)
  return total === undefined ? undefined : total / values.length
}

/** Registers an SDK in this process until it is disposed. Registers none if the variant traces nothing. */
function register({ requests, calls }: Variant, url: string): Sdk {
  if (requests === undefined && calls === undefined)
    return { within: (run) => run(), [Symbol.asyncDispose]: () => Promise.resolve() }
  const spanProcessors = [
    new BatchSpanProcessor({ exporter: new OTLPTraceExporter({ url: `${url}/v1/traces` }) }),
  ]
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  const provider = new TracerProvider({
    sampler: new ParentBasedSampler({ root: requests ?? calls ?? new AlwaysOffSampler() }),
    spanProcessors,
  })
  if (calls !== undefined) trace.setGlobalTracerProvider(provider)
  const tracer = provider.getTracer("bench")
  return {
    async within(run) {
      if (requests === undefined) return run()
      const span = tracer.startSpan("a request", {}, ROOT_CONTEXT)
      await context.with(trace.setSpan(ROOT_CONTEXT, span), run)
      span.end()
    },
    async [Symbol.asyncDispose]() {
      trace.disable()
      context.disable()
      await provider.shutdown()
    },
  }
}

interface Sdk extends AsyncDisposable {
  /** Runs a request, inside a span if the variant traces requests. */
  readonly within: (run: () => Promise<void>) => Promise<void>
}

/** Starts the process that discards exported telemetry. */
async function startSink(): Promise<AsyncDisposable & { readonly url: string }> {
  const child = spawn(process.execPath, [...process.execArgv, new URL("sink.ts", import.meta.url).pathname], {
    stdio: ["ignore", "pipe", "inherit"],
  })
  killOnParentExit(child)
  const [url] = await once(child.stdout, "data")
  return {
    url: String(url).trim(),
    async [Symbol.asyncDispose]() {
      child.kill("SIGKILL")
      if (child.exitCode === null && child.signalCode === null) await once(child, "exit")
    },
  }
}
