import { once } from "node:events"
import { setTimeout as sleep } from "node:timers/promises"
import { type GatewayServer, serveGateway } from "@lockstep/gateway"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { JsonLog } from "@lockstep/replica-service/json-log"
import { readSecret } from "@lockstep/replica-service/secrets"
import { otelVariablesOf, startTelemetry } from "@lockstep/replica-service/telemetry"
import { listenAddressOf, withGateway } from "../manifest/gateway.ts"
import { readManifest } from "../manifest/read.ts"
import { shutdownSignal } from "../subcommand.ts"
import { failureLogOf } from "./failure-log.ts"
import { type GatewaySettings, gatewaySettingsOf, readGatewaySettings } from "./settings.ts"

interface GatewayFlags {
  readonly manifest: string
  readonly listen: string | undefined
  readonly port: number | undefined
  readonly settings: string | undefined
}

/** Time allowed at exit for exporting the remaining spans and metrics. */
const EXPORT_TIMEOUT_MS = 5000

/**
 * Runs `lockstep gateway` until SIGINT or SIGTERM, and then answers the calls in progress. Logs JSON lines to
 * stdout. Never loads the classes.
 */
export async function runGatewayCommand(flags: GatewayFlags): Promise<void> {
  const stopped = once(shutdownSignal(), "abort")
  const settings = settingsOf(flags)
  const { servers, group = "main" } = settings.serve.connect
  const log = new JsonLog(process.stdout)
  const secrets = Object.entries(settings.secretFiles ?? {}).map(([name, file]) => [name, readSecret(file)])
  const variables = {
    OTEL_EXPORTER_OTLP_ENDPOINT: settings.telemetry,
    ...settings.variables,
    ...Object.fromEntries(secrets),
    ...otelVariablesOf(process.env),
  }
  const telemetry = await startTelemetry(variables, { servers: [servers].flat(), group })
  const server = await listen(settings, log)
  const callers = settings.serve.callers.map(({ name }) => name)
  log.write({ event: "started", url: server.url, group, callers, pid: process.pid })
  await stopped
  log.write({ event: "draining" })
  const isDrained = await Promise.race([server.close().then(() => true), sleep(settings.drainMs, false)])
  await Promise.race([telemetry?.shutdown().catch(() => undefined), sleep(EXPORT_TIMEOUT_MS)])
  log.write(isDrained ? { event: "drained" } : { event: "drain-timed-out", drainMs: settings.drainMs })
}

function settingsOf({ manifest: file, settings, listen: host, port }: GatewayFlags): GatewaySettings {
  if (port !== undefined && (port < 0 || port > 65_535))
    throw new Failure("usage", `--port ${port} is not a port.`, "choose a port from 0 to 65535")
  if (settings !== undefined) {
    const { serve, ...rest } = readGatewaySettings(settings)
    return {
      ...rest,
      serve: { ...serve, ...(host !== undefined && { host }), ...(port !== undefined && { port }) },
    }
  }
  const manifest = withGateway(readManifest(file))
  if (manifest === undefined)
    throw new Failure(
      "usage",
      `${file} has no gateway section. The gateway was not started.`,
      "add gateway: { hosts: [localhost], callers: [NAME] }, then run lockstep keys (docs/operating/gateway.md)",
    )
  const { gateway } = manifest
  return gatewaySettingsOf(manifest, {
    host: host ?? listenAddressOf(gateway),
    port: port ?? gateway.port,
    pathOf: String,
  })
}

async function listen({ serve }: GatewaySettings, log: JsonLog): Promise<GatewayServer> {
  try {
    return await serveGateway({ ...serve, onError: failureLogOf(log) })
  } catch (cause) {
    log.write({ event: "failed", error: errorMessageOf(cause) })
    const isAddress = cause instanceof Error && "syscall" in cause && cause.syscall !== "open"
    throw new Failure(
      "refused",
      `the gateway cannot start: ${errorMessageOf(cause)}`,
      isAddress
        ? "choose another address or port in the manifest, or with --listen and --port"
        : "correct that setting or file, then start the gateway again",
    )
  }
}
