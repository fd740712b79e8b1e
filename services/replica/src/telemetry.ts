/** Handle for flushing and stopping the telemetry exporters at exit. */
export interface Telemetry {
  shutdown(): Promise<void>
}

/**
 * Starts exporting spans and metrics if the standard OpenTelemetry environment variables configure an
 * exporter. Otherwise the SDK is not loaded. A replica does not sample traces itself: it records spans for a
 * call only if the caller's trace is sampled.
 */
export async function startTelemetry(
  env: NodeJS.ProcessEnv,
  replica: string,
): Promise<Telemetry | undefined> {
  const isWanted = [
    env["OTEL_EXPORTER_OTLP_ENDPOINT"],
    env["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"],
    env["OTEL_EXPORTER_OTLP_METRICS_ENDPOINT"],
    env["OTEL_TRACES_EXPORTER"],
    env["OTEL_METRICS_EXPORTER"],
  ].some((value) => value !== undefined && value !== "" && value !== "none")
  if (!isWanted || env["OTEL_SDK_DISABLED"] === "true") return undefined
  env["OTEL_SERVICE_NAME"] ??= "lockstep-replica"
  // Identify the instance by replica name, unless the operator has set an id.
  const stated = env["OTEL_RESOURCE_ATTRIBUTES"] ?? ""
  if (!stated.includes("service.instance.id="))
    env["OTEL_RESOURCE_ATTRIBUTES"] = [stated, `service.instance.id=${replica}`].filter(Boolean).join(",")
  const { NodeSDK } = await loadSdk()
  const sdk = new NodeSDK()
  sdk.start()
  return sdk
}

/** Imports the OpenTelemetry SDK. The SDK is large, so only users who export telemetry install it. */
async function loadSdk(): Promise<typeof import("@opentelemetry/sdk-node")> {
  try {
    return await import("@opentelemetry/sdk-node")
  } catch (cause) {
    throw new Error(
      `An OpenTelemetry exporter is configured, but the SDK cannot be loaded. Run "npm install @opentelemetry/sdk-node" next to lockstep, or set OTEL_SDK_DISABLED=true.`,
      { cause },
    )
  }
}
