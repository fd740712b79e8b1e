import type { DevTracing } from "./dev-tracing.ts"
import type { Exporter, Telemetry } from "./sdk.ts"

/**
 * Starts exporting spans, metrics and log records if OpenTelemetry's variables in `env` configure an exporter.
 * Otherwise the SDK is not loaded. A replica records spans for a call only if the caller's trace is sampled.
 */
export async function startTelemetry(
  env: NodeJS.ProcessEnv,
  exporter: Exporter,
): Promise<Telemetry | undefined> {
  const variables = otelVariablesOf(env)
  if (!isExportWanted(variables)) return undefined
  const { startSdk } = await import("./sdk.ts")
  return startSdk(variables, exporter)
}

const CASELESS = /_(EXPORTER|PROTOCOL|PROPAGATORS|SAMPLER|COMPRESSION|DISABLED|DETECTORS|INSTRUMENTATIONS)$/

/** Returns the `OTEL_*` variables. By their specification, an empty one is unset, and a choice may have any case. */
export function otelVariablesOf(env: NodeJS.ProcessEnv): Readonly<Record<string, string>> {
  return Object.fromEntries(
    Object.entries(env)
      .filter(([name, value = ""]) => name.startsWith("OTEL_") && value.trim() !== "")
      .map(([name, value = ""]) => [name, CASELESS.test(name) ? value.trim().toLowerCase() : value]),
  )
}

export function isExportWanted(variables: Readonly<Record<string, string>>): boolean {
  if (variables["OTEL_SDK_DISABLED"] === "true") return false
  if ("OTEL_CONFIG_FILE" in variables || "OTEL_EXPORTER_OTLP_ENDPOINT" in variables) return true
  return ["TRACES", "METRICS", "LOGS"].some(
    (signal) =>
      `OTEL_EXPORTER_OTLP_${signal}_ENDPOINT` in variables ||
      (variables[`OTEL_${signal}_EXPORTER`] ?? "none") !== "none",
  )
}

/** Follows the calls that clients trace, with room for their messages. */
const DEV_CALLS_PER_SECOND = 600

/**
 * Sends spans to `lockstep dev`, if that has started the replica. Call it after the actors' module has loaded,
 * which may register an SDK of its own.
 */
export async function startDevTracing(env: NodeJS.ProcessEnv): Promise<DevTracing | undefined> {
  const url = env["LOCKSTEP_DEV_TRACES"]
  if (url === undefined) return undefined
  const { sendSpansToDev } = await import("./dev-tracing.ts")
  return sendSpansToDev({ url, service: "lockstep-replica", callsPerSecond: DEV_CALLS_PER_SECOND })
}
