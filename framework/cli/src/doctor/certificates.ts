import type { X509Certificate } from "node:crypto"
import { on, once } from "node:events"
import { existsSync, readFileSync } from "node:fs"
import { connect, isIP } from "node:net"
import { connect as connectTls } from "node:tls"
import { errorMessageOf } from "@lockstep/operator/text"
import { parseCertificates } from "../keys/certificates.ts"
import { gatewayCertificatePathsOf } from "../keys/gateway-certificate.ts"
import { managesServers, tlsModeOf } from "../manifest/existing-cluster.ts"
import { withGateway } from "../manifest/gateway.ts"
import { caCertificatePath, keyFilePathOf, type Manifest, type ManifestServer } from "../manifest/manifest.ts"
import { isCertificateForHost } from "../render/credentials.ts"
import type { DoctorFinding, DoctorObservation } from "./finding.ts"
import { RELOAD_REMEDY, REPLY_TIMEOUT_MS } from "./servers.ts"

const DAY_MS = 86_400_000
const EXPIRY_WARNING_MS = 30 * DAY_MS

/** Examines the certificates in the project's folder. */
export function* checkCertificates(manifest: Manifest, nowMs: number): Generator<DoctorFinding> {
  yield* checkGatewayCertificate(manifest, nowMs)
  const authority = caCertificatePath(manifest)
  if (authority === undefined) return
  const fault = fileProblemOf(authority, nowMs)
  if (!managesServers(manifest)) {
    if (fault !== undefined)
      yield {
        found: `${authority} ${fault}`,
        remedy: "get the CA certificate from the cluster's administrator",
      }
    return
  }
  if (fault !== undefined)
    yield {
      found: `${authority} ${fault}`,
      remedy: existsSync(authority)
        ? "replace the CA in three steps, beginning with lockstep keys --rotate-ca trust (docs/operating/security.md)"
        : "lockstep keys",
    }
  for (const { name, host } of manifest.log.servers) {
    const file = keyFilePathOf(manifest, `server-${name}`, "pem")
    const own = fileProblemOf(file, nowMs, host)
    if (own !== undefined)
      yield { found: `${file} ${own}`, remedy: existsSync(file) ? renewalOf(name) : "lockstep keys" }
  }
}

function* checkGatewayCertificate(manifest: Manifest, nowMs: number): Generator<DoctorFinding> {
  if (withGateway(manifest)?.gateway.tls !== true) return
  const { certFile } = gatewayCertificatePathsOf(manifest)
  const fault = fileProblemOf(certFile, nowMs)
  if (fault !== undefined)
    yield {
      found: `${certFile} ${fault}`,
      remedy: "run lockstep keys, or replace a certificate of your own. Then render, and install the files",
    }
}

/** Connects to each server, without logging in, and examines the certificate that it presents. */
export async function checkServedCertificates(manifest: Manifest): Promise<ReadonlyArray<DoctorObservation>> {
  if (tlsModeOf(manifest) === "off") return []
  const observations = manifest.log.servers.map(async (server) => {
    try {
      return servedFindingsOf(manifest, server, await readServedCertificate(manifest, server))
    } catch (cause) {
      return [{ unexamined: `server ${server.name} presented no certificate (${errorMessageOf(cause)})` }]
    }
  })
  return (await Promise.all(observations)).flat()
}

interface ServedCertificate {
  readonly certificate: X509Certificate
  /** Why a client would reject the certificate. */
  readonly rejection: string | undefined
}

function servedFindingsOf(
  manifest: Manifest,
  { name }: ManifestServer,
  { certificate, rejection }: ServedCertificate,
): ReadonlyArray<DoctorFinding> {
  const isManaged = managesServers(manifest)
  // other administrators often use short-lived certificates, which they renew automatically
  const lifetimeMs = certificate.validToDate.getTime() - certificate.validFromDate.getTime()
  const warningMs = isManaged ? EXPIRY_WARNING_MS : Math.min(EXPIRY_WARNING_MS, lifetimeMs / 10)
  const file = keyFilePathOf(manifest, `server-${name}`, "pem")
  const isReplaced = isManaged && readCertificate(file)?.raw.equals(certificate.raw) === false
  const problems = [
    expiryOf(certificate, Date.now(), warningMs) ?? (rejection && `clients reject (${rejection})`),
    isReplaced ? `differs from ${file}` : undefined,
  ].filter((problem) => problem !== undefined)
  if (problems.length === 0) return []
  const own = isReplaced ? RELOAD_REMEDY : renewalOf(name)
  return [
    {
      found: `server ${name} serves a certificate that ${problems.join(", and that ")}`,
      remedy: isManaged ? own : "ask the cluster's administrator for a valid certificate, or correct tls.ca",
    },
  ]
}

async function readServedCertificate(
  manifest: Manifest,
  { host, port }: ManifestServer,
): Promise<ServedCertificate> {
  const caFile = caCertificatePath(manifest)
  const trust = caFile === undefined ? {} : { ca: readFileSync(caFile) }
  const signal = AbortSignal.timeout(REPLY_TIMEOUT_MS)
  const socket = connect({ host, port }).on("error", () => undefined)
  try {
    await once(socket, "connect", { signal })
    // the server's INFO line precedes the handshake
    if (tlsModeOf(manifest) !== "handshake-first")
      for await (const [chunk] of on(socket, "data", { signal, close: ["close"] }))
        if (String(chunk).includes("\n")) break
    if (socket.destroyed) throw new Error("it closed the connection")
    const name = isIP(host) === 0 ? { servername: host } : {}
    // nothing is sent over this connection, and a bad certificate must be read in order to describe it
    const secure = connectTls({ socket, host, ...name, ...trust, rejectUnauthorized: false })
    await once(
      secure.on("error", () => undefined),
      "secureConnect",
      { signal },
    )
    const certificate = secure.getPeerX509Certificate()
    if (certificate === undefined) throw new Error("the handshake had none")
    return { certificate, rejection: secure.authorized ? undefined : String(secure.authorizationError) }
  } catch (cause) {
    throw signal.aborted ? new Error(`no reply within ${REPLY_TIMEOUT_MS / 1000} s`, { cause }) : cause
  } finally {
    socket.destroy()
  }
}

function renewalOf(server: string): string {
  return `run lockstep keys --rotate server-${server}, ${RELOAD_REMEDY}`
}

function fileProblemOf(file: string, nowMs: number, host?: string): string | undefined {
  try {
    const [certificate, ...chain] = parseCertificates(readFileSync(file, "utf8"))
    if (certificate === undefined) return "holds no certificate"
    const expiry = expiryOf(certificate, nowMs, EXPIRY_WARNING_MS)
    if (expiry !== undefined || host === undefined) return expiry
    if (!isCertificateForHost(certificate, host)) return `is not valid for host ${host}`
    const [ending] = chain.flatMap((one) => expiryOf(one, nowMs, EXPIRY_WARNING_MS) ?? [])
    return ending && `relies on an intermediate CA that ${ending}`
  } catch (cause) {
    return `cannot be read: ${errorMessageOf(cause)}`
  }
}

function readCertificate(file: string): X509Certificate | undefined {
  try {
    return parseCertificates(readFileSync(file, "utf8"))[0]
  } catch {
    return undefined // `checkCertificates` reports it
  }
}

function expiryOf({ validToDate }: X509Certificate, nowMs: number, warningMs: number): string | undefined {
  const leftMs = validToDate.getTime() - nowMs
  if (leftMs >= warningMs) return undefined
  return `${leftMs < 0 ? "expired" : "expires"} on ${validToDate.toISOString().slice(0, 10)}`
}
