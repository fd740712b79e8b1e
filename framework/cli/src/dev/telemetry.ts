import { setTimeout as sleep } from "node:timers/promises"
import { otelVariablesOf, startTelemetry } from "@lockstep/replica-service/telemetry"
import type { EnvFiles } from "./environment.ts"

const EXPORT_TIMEOUT_MS = 1000

/**
 * Exports the spans of this process's gateway and console to wherever the replicas export theirs. The replicas'
 * spans would have no parents there otherwise.
 */
export async function startDevTelemetry(
  envFiles: EnvFiles,
  { servers, group }: { readonly servers: string; readonly group: string },
): Promise<AsyncDisposable> {
  const variables = { ...otelVariablesOf({ ...envFiles.read(process.env), ...process.env }) }
  // The replicas' process needs that exporter's port.
  if (variables["OTEL_METRICS_EXPORTER"]?.includes("prometheus") === true)
    variables["OTEL_METRICS_EXPORTER"] = "none"
  // The replicas report a missing SDK.
  const telemetry = await startTelemetry(variables, { servers: [servers], group }).catch(() => undefined)
  return {
    [Symbol.asyncDispose]: () =>
      Promise.race([
        telemetry?.shutdown().catch(() => undefined),
        sleep(EXPORT_TIMEOUT_MS, undefined, { ref: false }),
      ]),
  }
}
