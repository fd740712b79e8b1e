import { createHash } from "node:crypto"
import { hostname } from "node:os"
import { diag, DiagLogLevel, type Span, trace } from "@opentelemetry/api"
import { envDetector, type Resource, resourceFromAttributes } from "@opentelemetry/resources"
import type { ReadableSpan, SpanProcessor } from "@opentelemetry/sdk-trace"
import { printableLines } from "./text.ts"
import { addProcessor, registeredProvider } from "./tracer-provider.ts"

/** The process that exports telemetry. A gateway has no `replica`. */
export interface Exporter {
  readonly servers: ReadonlyArray<string>
  /** The project's default group. */
  readonly group: string
  readonly replica?: string
}

/** Handle for flushing and stopping the telemetry exporters at exit. */
export interface Telemetry {
  shutdown(): Promise<void>
}

type Variables = Readonly<Record<string, string>>

/** Registers the SDK that the `OTEL_*` variables describe. */
export async function startSdk(variables: Variables, exporter: Exporter): Promise<Telemetry> {
  const { NodeSDK, startNodeSdk } = await loadSdk()
  if (!("OTEL_LOG_LEVEL" in variables || "OTEL_CONFIG_FILE" in variables)) warnOfSdkProblems()
  // A configuration file takes the place of all other variables.
  if ("OTEL_CONFIG_FILE" in variables) return withVariables(variables, startNodeSdk)
  const { attributes, serviceOf } = resourceOf(exporter, variables)
  const detectors = variables["OTEL_NODE_RESOURCE_DETECTORS"]
  const completed = {
    ...variables,
    OTEL_SERVICE_NAME: serviceOf(exporter.group),
    OTEL_RESOURCE_ATTRIBUTES: Object.entries(attributes)
      .map((pair) => pair.map(encodeURIComponent).join("="))
      .join(),
    // Without this detector, the SDK would ignore the two variables above.
    ...(detectors !== undefined && {
      OTEL_NODE_RESOURCE_DETECTORS: detectors === "none" ? "env" : `${detectors},env`,
    }),
  }
  return withVariables(completed, () => {
    const sdk = new NodeSDK()
    sdk.start()
    const provider = registeredProvider()
    if (provider !== undefined && exporter.replica !== undefined)
      addProcessor(provider, groupServices(serviceOf))
    return sdk
  })
}

const WARNINGS_MAX = 10

/** By itself, the SDK is silent about a misspelt exporter or a refused export. */
function warnOfSdkProblems(): void {
  const seen = new Set<string>()
  const warn = (...parts: ReadonlyArray<unknown>): void => {
    const text = parts.filter((part) => typeof part === "string" || part instanceof Error).join(" ")
    // An error arrives as JSON, with its stack.
    const message = /"message":"(.+?)"[,}]/.exec(text)?.[1] ?? text.slice(0, 300)
    if (message.includes('contains "none"')) return // the operator has chosen that
    if (seen.size >= WARNINGS_MAX || seen.has(message)) return
    seen.add(message)
    process.emitWarning(
      printableLines(`OpenTelemetry: ${message} (OTEL_LOG_LEVEL=warn shows each occurrence)`),
      "LockstepWarning",
    )
  }
  diag.setLogger(
    { error: warn, warn, info: warn, debug: warn, verbose: warn },
    { logLevel: DiagLogLevel.WARN, suppressOverrideMessage: true },
  )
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

/** The SDK reads only `process.env`. That is restored, so that child processes do not inherit this one's name. */
function withVariables<Result>(variables: Variables, run: () => Result): Result {
  const { env } = process
  process.env = { ...env, ...variables }
  try {
    return run()
  } finally {
    process.env = env
  }
}

/**
 * Returns the process's resource attributes, and the service name of each group. The operator's variables win. The
 * instance id survives a restart. Its last part separates projects with the same names on other servers or machines.
 */
export function resourceOf(
  { servers, group, replica }: Exporter,
  variables: Variables,
): { readonly attributes: Variables; readonly serviceOf: (group: string) => string } {
  const detected = withVariables(variables, () => envDetector.detect().attributes ?? {})
  const { "service.name": name = "", ...stated } = detected as Variables // variables hold only strings
  const place = createHash("sha256")
    .update([hostname(), ...servers.toSorted()].join())
    .digest("hex")
  const attributes = {
    "service.instance.id": `${group}/${replica ?? "gateway"}/${place.slice(0, 8)}`,
    ...(replica !== undefined && { "lockstep.replica": replica }),
    ...stated,
  }
  const serviceOf = (one: string): string => {
    if (name !== "") return name.replaceAll("{group}", replica === undefined ? "gateway" : one)
    if (replica === undefined) return "lockstep-gateway"
    return one === group ? "lockstep-replica" : `lockstep-replica-${one}`
  }
  return { attributes, serviceOf }
}

/**
 * Gives each span the service of its group. The SDK has one resource for a process, but a process hosts several
 * groups. A span inherits from a parent in this process, so the application's own spans stay with their command.
 */
function groupServices(serviceOf: (group: string) => string): SpanProcessor {
  const resources = new Map<string, Resource>()
  const resourceOfGroup = ({ attributes, resource }: ReadableSpan): Resource => {
    const group = attributes["lockstep.group"]
    if (typeof group !== "string") return resource
    const own =
      resources.get(group) ?? resource.merge(resourceFromAttributes({ "service.name": serviceOf(group) }))
    resources.set(group, own)
    return own
  }
  return {
    onStart(span, within) {
      const parent: (Span & Partial<ReadableSpan>) | undefined = trace.getSpan(within)
      Object.assign(span, { resource: parent?.resource ?? resourceOfGroup(span) })
    },
    onEnd: () => undefined,
    forceFlush: () => Promise.resolve(),
    shutdown: () => Promise.resolve(),
  }
}
