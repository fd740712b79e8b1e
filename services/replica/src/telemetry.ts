import { createHash } from "node:crypto"
import { hostname } from "node:os"
import type { ReplicaConfig } from "./config.ts"
import type { DevTracing } from "./dev-tracing.ts"

/** The process that exports telemetry. A gateway has no `replica`. */
type ReplicaIdentity = Pick<ReplicaConfig, "servers" | "group"> & { readonly replica?: string }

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
  identity: ReplicaIdentity,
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
  env["OTEL_RESOURCE_ATTRIBUTES"] = resourceAttributesOf(identity, env["OTEL_RESOURCE_ATTRIBUTES"])
  const { NodeSDK } = await loadSdk()
  const sdk = new NodeSDK()
  sdk.start()
  return sdk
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

/**
 * Adds the replica's name and instance id to the operator's resource attributes, unless these set them. The id
 * survives a restart. Its last part separates projects that use the same names on other servers or machines.
 */
export function resourceAttributesOf({ servers, group, replica }: ReplicaIdentity, stated = ""): string {
  const place = createHash("sha256")
    .update([hostname(), ...servers.toSorted()].join())
    .digest("hex")
  const defaults = {
    "service.instance.id": `${group}/${replica ?? "gateway"}/${place.slice(0, 8)}`,
    ...(replica !== undefined && { "lockstep.replica": replica }),
  }
  const added = Object.entries(defaults).filter(([name]) => !stated.includes(`${name}=`))
  return [stated, ...added.map((pair) => pair.join("="))].filter(Boolean).join(",")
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
