import { randomBytes } from "node:crypto"
import { existsSync } from "node:fs"
import { isIP } from "node:net"
import { managesServers } from "../manifest/existing-cluster.ts"
import { type Manifest, natsServerUrlOf } from "../manifest/manifest.ts"
import { type KeyFile, missingKeyFailure, pathInKeysFolder, readKeyFile } from "./files.ts"

// A server that joins the cluster can read and write every log, so routes between servers need a login.

const USER = "route"

/** Whether the servers log in to each other with certificates. nats-server can verify only a DNS name in those. */
export function verifiesRouteCertificates({ tls, log }: Manifest): boolean {
  return tls !== undefined && log.servers.every(({ host }) => isIP(host) === 0)
}

export function needsRoutePassword(manifest: Manifest): boolean {
  return managesServers(manifest) && manifest.log.servers.length > 1 && !verifiesRouteCertificates(manifest)
}

/** Returns the file of a new password, if the servers need one and it is missing. */
export function planRoutePassword(manifest: Manifest): ReadonlyArray<KeyFile> {
  const path = passwordFileOf(manifest)
  return needsRoutePassword(manifest) && !existsSync(path)
    ? [{ path, text: `${randomBytes(24).toString("hex")}\n` }]
    : []
}

/**
 * Returns the secret settings that a server includes in its `cluster` block. A server without them still accepts these
 * routes, so a running cluster can adopt them one server at a time. Throws a `Failure` if the password is missing.
 */
export function routeLoginSettingsOf(manifest: Manifest): string {
  const path = passwordFileOf(manifest)
  const password = readKeyFile(path, (text) => {
    if (/^[\w-]{16,}$/.test(text.trim())) return text.trim()
    throw new TypeError('it must hold at least 16 letters, digits, "-" or "_"')
  })
  if (password === undefined) throw missingKeyFailure(path)
  const routes = routeUrlsOf(manifest).map((url) => url.replace("://", `://${USER}:${password}@`))
  return `authorization: ${JSON.stringify({ user: USER, password, timeout: 5 })}\nroutes: ${JSON.stringify(routes)}\n`
}

export function routeUrlsOf({ log }: Manifest): ReadonlyArray<string> {
  return log.servers.map(({ host, routePort }) => natsServerUrlOf({ host, port: routePort }))
}

function passwordFileOf(manifest: Manifest): string {
  return pathInKeysFolder(manifest, "routes.password")
}
