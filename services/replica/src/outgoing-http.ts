import { hasSubscribers } from "node:diagnostics_channel"
import { createRequire, syncBuiltinESMExports } from "node:module"
import { type Attributes, type Span, trace } from "@opentelemetry/api"
import { loadedSecretFilter } from "./secrets.ts"
import { otelVariablesOf } from "./telemetry.ts"

/**
 * Runs `load`, which imports the actors' module, and traces that module's outgoing requests. It uses those of
 * OpenTelemetry's two instrumentations that the project has installed. A request outside a trace gets no span.
 */
export async function withOutgoingHttpTraced<Loaded>(load: () => Promise<Loaded>): Promise<Loaded> {
  // First, because a module may keep the function that it has imported.
  await instrument("http", async () => {
    const require = createRequire(import.meta.url)
    if ("__wrapped" in process.getBuiltinModule("node:http").request) return // by a preloaded module
    const { HttpInstrumentation } = await import("@opentelemetry/instrumentation-http")
    new HttpInstrumentation({
      disableIncomingRequestInstrumentation: true,
      ignoreOutgoingRequestHook: isOutsideTrace,
      requestHook: hideSecrets,
    }).enable()
    // The instrumentation patches a module when it is required, which an ES module's import does not do.
    for (const name of ["http", "https"]) require(name)
    syncBuiltinESMExports()
  })
  const loaded = await load()
  // Last, because the module may register its own instrumentation, and both would add their headers.
  await instrument("undici", async () => {
    if (hasSubscribers("undici:request:create")) return
    const { UndiciInstrumentation } = await import("@opentelemetry/instrumentation-undici")
    new UndiciInstrumentation({ ignoreRequestHook: isOutsideTrace, requestHook: hideSecrets }).enable()
  })
  return loaded
}

/** The exporters' own requests would otherwise be counted in the metrics. */
function isOutsideTrace(): boolean {
  return trace.getActiveSpan() === undefined
}

/** Some services take their key in the URL, which a request's span shows. */
function hideSecrets(span: Span & { readonly attributes?: Attributes }): void {
  const hide = loadedSecretFilter()
  if (hide === undefined) return
  for (const [name, value] of Object.entries(span.attributes ?? {}))
    if (typeof value === "string") span.setAttribute(name, hide(value))
}

async function instrument(name: "http" | "undici", enable: () => Promise<void>): Promise<void> {
  const variables = otelVariablesOf(process.env)
  const isListed = (list: string): boolean | undefined =>
    variables[`OTEL_NODE_${list}_INSTRUMENTATIONS`]?.split(/\s*,\s*/).includes(name)
  if (isListed("DISABLED") === true || isListed("ENABLED") === false) return
  try {
    await enable()
  } catch (cause) {
    if (cause instanceof Error && "code" in cause && cause.code === "ERR_MODULE_NOT_FOUND") return
    process.stderr.write(
      `@opentelemetry/instrumentation-${name} failed to start, so its requests are not traced (${String(cause)}). Install its latest version.\n`,
    )
  }
}
