import { mkdir, writeFile } from "node:fs/promises"
import { join, resolve } from "node:path"
import { diag, DiagLogLevel } from "@opentelemetry/api"
import { OTLPTraceExporter } from "@opentelemetry/exporter-trace-otlp-http"
import { NodeSDK } from "@opentelemetry/sdk-node"
import { BatchSpanProcessor, ParentBasedSampler } from "@opentelemetry/sdk-trace"
import { chooseCalls } from "./chosen.ts"
import { pageOf } from "./page.ts"
import { Receiver } from "./receiver.ts"
import { Sampling, type ExampleKind } from "./sampling.ts"

/** Paths of the trace files of a run. */
export interface TraceFiles {
  readonly spans: string
  readonly page: string
}

/** Tracing for one run. End it after the replicas have stopped, because they flush their spans on exit. */
export interface TracingSession {
  /** Looks for an example of this kind of call, until `seek` is called again. */
  seek(sought: ExampleKind | undefined): void
  /** Records when a replica was down, in milliseconds since the Unix epoch. */
  outage(replica: string, fromMs: number, untilMs: number): void
  end(): Promise<TraceFiles | undefined>
}

const ignore = (): void => undefined

/** Exports spans as configured by the standard OTEL_ environment variables, which the replicas also read. */
export function exportToEndpoint(env: NodeJS.ProcessEnv): TracingSession {
  const isSet = [
    env["OTEL_EXPORTER_OTLP_ENDPOINT"],
    env["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"],
    env["OTEL_TRACES_EXPORTER"],
  ].some((value) => value !== undefined && value !== "" && value !== "none")
  if (!isSet)
    throw new Error(
      "--trace needs OTEL_EXPORTER_OTLP_ENDPOINT, which is not set. Set it, for example to http://127.0.0.1:4318, or use --trace-out DIR, which needs no server.",
    )
  // The SDK reports failed background exports only to its diagnostic logger.
  let lost: string | undefined
  const error = (text: string): void => void (lost ??= /"message":"([^"]*)"/.exec(text)?.[1] ?? text)
  diag.setLogger({ error, warn: ignore, info: ignore, debug: ignore, verbose: ignore }, DiagLogLevel.ERROR)
  const sampling = new Sampling()
  const stated = env["OTEL_TRACES_SAMPLER"] ?? ""
  const sdk = new NodeSDK({
    serviceName: SERVICE,
    ...(stated === "" ? { sampler: new ParentBasedSampler({ root: sampling }) } : {}),
  })
  sdk.start()
  return {
    // No page is written, so no examples are needed.
    seek: () => undefined,
    outage: () => undefined,
    end: async () => {
      try {
        await sdk.shutdown()
      } catch (cause) {
        lost ??= cause instanceof Error ? cause.message : String(cause)
      }
      // A failed export must not hide the run's results.
      if (lost !== undefined) process.stderr.write(`  not all spans were exported: ${lost}\n`)
      return undefined
    },
  }
}

/** Receives the spans in this process, and writes spans.json and trace.html into `folder`. */
export async function writeInto(folder: string, env: NodeJS.ProcessEnv): Promise<TracingSession> {
  const directory = resolve(folder)
  await mkdir(directory, { recursive: true })
  const receiver = await Receiver.start()
  // The replicas inherit these variables. Remove settings that were meant for another endpoint.
  for (const name of Object.keys(env)) if (name.startsWith("OTEL_")) delete env[name]
  Object.assign(env, {
    OTEL_EXPORTER_OTLP_ENDPOINT: receiver.url,
    OTEL_EXPORTER_OTLP_PROTOCOL: "http/json",
    OTEL_METRICS_EXPORTER: "none",
    OTEL_LOGS_EXPORTER: "none",
    // Export promptly, because a killed replica loses its unexported spans.
    OTEL_BSP_SCHEDULE_DELAY: `${QUEUE.scheduledDelayMillis}`,
    OTEL_BSP_MAX_QUEUE_SIZE: `${QUEUE.maxQueueSize}`,
  })
  const sampling = new Sampling()
  const exporter = new OTLPTraceExporter({ url: `${receiver.url}/v1/traces` })
  const sdk = new NodeSDK({
    serviceName: SERVICE,
    sampler: new ParentBasedSampler({ root: sampling }),
    spanProcessors: [sampling, new BatchSpanProcessor({ exporter, ...QUEUE })],
  })
  sdk.start()
  let outage = { replica: "", fromMs: 0, untilMs: 0 }
  return {
    seek: (sought) => sampling.seek(sought),
    outage: (replica, fromMs, untilMs) => void (outage = { replica, fromMs, untilMs }),
    end: async () => {
      await sdk.shutdown()
      await receiver.stop()
      const { document } = receiver
      const files = { spans: join(directory, "spans.json"), page: join(directory, "trace.html") }
      await writeFile(files.spans, `${JSON.stringify(document)}\n`)
      await writeFile(files.page, pageOf(chooseCalls(document.resourceSpans, outage), sampling))
      return files
    },
  }
}

const SERVICE = "departures"
const QUEUE = { scheduledDelayMillis: 50, maxQueueSize: 32_768 }
