import { basename } from "node:path"
import { type GatewayPlace, gatewaySecretsOf, gatewaySettingsOf } from "../gateway/settings.ts"
import { gatewayCertificatePathsOf } from "../keys/gateway-certificate.ts"
import { loginFilesOf } from "../keys/login.ts"
import type { GatewayManifest } from "../manifest/gateway.ts"
import { caCertificatePath } from "../manifest/manifest.ts"
import { CA_FILE_NAME, copyOfKeyFile, secretFiles } from "./credentials.ts"
import type { RenderedFile } from "./files.ts"
import { CONTAINER_PATHS } from "./image.ts"

export const GATEWAY_SETTINGS_NAME = "gateway.json"
/** The arguments of `lockstep` in the gateway's container. */
export const GATEWAY_ARGUMENTS = ["gateway", "--settings", `${CONTAINER_PATHS.keys}/${GATEWAY_SETTINGS_NAME}`]

/**
 * Returns a gateway's settings, its certificate, and the logins of the callers that it serves. The process finds
 * them in `folder`, beside the servers' CA certificate. All names start with `gateway.`, which is how a host's
 * install script finds the files of a unit that it removes.
 */
export function gatewayFiles(
  manifest: GatewayManifest,
  { folder, ...address }: Omit<GatewayPlace, "pathOf"> & { readonly folder: string },
): ReadonlyArray<RenderedFile> {
  const nameOf = (file: string): string =>
    file === caCertificatePath(manifest) ? CA_FILE_NAME : basename(file).replace(/^(gateway\.)?/, "gateway.")
  const settings = gatewaySettingsOf(manifest, { ...address, pathOf: (file) => `${folder}/${nameOf(file)}` })
  const copied = [
    ...manifest.gateway.callers.flatMap((name) => loginFilesOf(manifest, `caller-${name}`)),
    ...(manifest.gateway.tls ? Object.values(gatewayCertificatePathsOf(manifest)) : []),
  ]
  const secrets = secretFiles({ ...manifest, secrets: gatewaySecretsOf(manifest) })
  return [
    { path: GATEWAY_SETTINGS_NAME, text: `${JSON.stringify(settings, undefined, 2)}\n` },
    ...copied.map((file) => ({ path: nameOf(file), text: copyOfKeyFile(file).text })),
    ...secrets.map(({ path, text }) => ({ path: nameOf(path), text })),
  ]
}

/** Returns the files and the port of a gateway in a container, whose user cannot open a port below 1024. */
export function containerGatewayOf(manifest: GatewayManifest): {
  readonly port: number
  readonly files: ReadonlyArray<RenderedFile>
} {
  const port = manifest.gateway.port < 1024 ? 8443 : manifest.gateway.port
  return { port, files: gatewayFiles(manifest, { folder: CONTAINER_PATHS.keys, host: "0.0.0.0", port }) }
}

/** Returns a container's readiness probe. The probe sends no secret, so it accepts any certificate. */
export function readinessCommandOf(scheme: "http" | "https", port: number): ReadonlyArray<string> {
  const request = `'${scheme}://127.0.0.1:${port}/readyz', { rejectUnauthorized: false }`
  return [
    "node",
    "-e",
    `require('${scheme}').get(${request}, (answer) => process.exit(answer.statusCode === 200 ? 0 : 1))`,
  ]
}
