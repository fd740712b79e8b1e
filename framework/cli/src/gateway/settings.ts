import { readFileSync } from "node:fs"
import type { GatewayCaller, ServeOptions } from "@lockstep/gateway"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import { missingKeyFailure } from "../keys/files.ts"
import { checkGatewayCertificate, gatewayCertificatePathsOf } from "../keys/gateway-certificate.ts"
import { loginOf } from "../keys/login.ts"
import { checkLoginFiles } from "../keys/operator.ts"
import { tokenHashesOf, tokenPathOf } from "../keys/tokens.ts"
import { secretFileOf } from "../manifest/environment.ts"
import { findExposureErrors, type GatewayManifest } from "../manifest/gateway.ts"
import { caCertificatePath, keyFilePathOf, natsServerUrlOf } from "../manifest/manifest.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"

/**
 * Everything that a gateway process knows: the paths of its secrets, and the hashes of the tokens. `lockstep
 * render` writes it as JSON, for the release that it renders at the same time.
 */
export interface GatewaySettings {
  readonly serve: Omit<ServeOptions, "onError" | "callers"> & {
    readonly callers: ReadonlyArray<GatewayCaller>
  }
  readonly drainMs: number
  /** The OTLP endpoint. */
  readonly telemetry?: string | undefined
  /** The manifest's variables for telemetry: the values of the plain ones, and the files of the secret ones. */
  readonly variables?: Readonly<Record<string, string>>
  readonly secretFiles?: Readonly<Record<string, string>>
}

/** The address of one gateway process, and the places of its files. */
export interface GatewayPlace {
  readonly host: string
  readonly port: number
  /** Maps the path of a key or certificate on this machine to the path at which the process finds it. */
  readonly pathOf: (file: string) => string
}

/** Returns a gateway's settings. Throws a `Failure` if a file is missing, or tokens would travel unencrypted. */
export function gatewaySettingsOf(
  manifest: GatewayManifest,
  { host, port, pathOf }: GatewayPlace,
): GatewaySettings {
  const { gateway, group, log, drainMs, telemetry } = manifest
  throwIfManifestErrors([...findExposureErrors(manifest, host)])
  const callers = gateway.callers.map((name) => callerOf(manifest, name, pathOf))
  if (gateway.tls) checkGatewayCertificate(manifest)
  const { certFile, keyFile } = gatewayCertificatePathsOf(manifest)
  const { bodyBytes, depth, requestsPerSecond, streams } = gateway.limits ?? {}
  const limits = {
    ...(bodyBytes !== undefined && { bodyBytesMax: bodyBytes }),
    ...(depth !== undefined && { depthMax: depth }),
    ...(requestsPerSecond !== undefined && { requestsPerSecond }),
    ...(streams !== undefined && { streamsMax: streams }),
  }
  const serve = {
    host,
    port,
    ...(gateway.tls && { tls: { certFile: pathOf(certFile), keyFile: pathOf(keyFile) } }),
    behindProxy: gateway.behindProxy,
    ...(gateway.basePath !== undefined && { basePath: gateway.basePath }),
    ...(gateway.origins !== undefined && { origins: gateway.origins }),
    ...(gateway.webhooks !== undefined && { webhooks: gateway.webhooks }),
    connect: {
      servers: log.servers.map(natsServerUrlOf),
      group,
      ...(gateway.baggage && { baggage: gateway.baggage }),
    },
    callers,
    limits,
  }
  const variables = Object.entries(manifest.env ?? {}).filter(([name, value]) =>
    isShared(manifest, name, value),
  )
  const secretFiles = gatewaySecretsOf(manifest).map((name) => [name, pathOf(secretFileOf(manifest, name))])
  return {
    serve,
    drainMs,
    telemetry,
    variables: Object.fromEntries(variables),
    secretFiles: Object.fromEntries(secretFiles),
  }
}

/**
 * A trace begins at the gateway, so it must sample, propagate and export as the replicas do. It must not take their
 * name or their Prometheus port.
 */
function isShared({ telemetry }: GatewayManifest, name: string, value = ""): boolean {
  if (name === "OTEL_SERVICE_NAME") return value.includes("{group}")
  if (name === "OTEL_RESOURCE_ATTRIBUTES") return !/(^|,)\s*service\.(name|instance\.id)\s*=/.test(value)
  if (name === "OTEL_METRICS_EXPORTER") return !/prometheus/i.test(value)
  // The file would replace `telemetry`, even on a host that lacks it.
  if (name === "OTEL_CONFIG_FILE") return telemetry === undefined
  return name.startsWith("OTEL_")
}

/** Returns the names of the manifest's secrets that a gateway needs. */
export function gatewaySecretsOf(manifest: GatewayManifest): Array<string> {
  return (manifest.secrets ?? []).filter((name) => isShared(manifest, name))
}

function callerOf(manifest: GatewayManifest, name: string, pathOf: GatewayPlace["pathOf"]): GatewayCaller {
  const holder = `caller-${name}` as const
  checkLoginFiles(manifest, holder)
  const tokenHashes = tokenHashesOf(manifest, name)
  if (tokenHashes.length === 0) throw missingKeyFailure(tokenPathOf(manifest, name, "hashes"))
  const ca = caCertificatePath(manifest)
  const paths = { key: pathOf(keyFilePathOf(manifest, holder, "key")), ca: ca && pathOf(ca) }
  return { name, tokenHashes, connect: loginOf(manifest, holder, paths) }
}

/** Reads the settings that `lockstep render` wrote. */
export function readGatewaySettings(file: string): GatewaySettings {
  try {
    const settings = JSON.parse(readFileSync(file, "utf8")) as GatewaySettings // `serveGateway` validates them
    if (Array.isArray(settings.serve?.callers)) return settings
    throw new TypeError("it does not hold a gateway's settings")
  } catch (cause) {
    throw new Failure(
      "usage",
      `${file} cannot be used: ${errorMessageOf(cause)}. The gateway was not started.`,
      "run lockstep render and install its files, or use --manifest",
    )
  }
}
