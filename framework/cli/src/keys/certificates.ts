import { createPrivateKey, type KeyObject, X509Certificate } from "node:crypto"
import { once } from "node:events"
import { existsSync } from "node:fs"
import { isIP } from "node:net"
import { duplexPair } from "node:stream"
import { connect, createSecureContext, TLSSocket } from "node:tls"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import {
  caCertificatePath,
  type KeyHolder,
  keyFilePathOf,
  type Manifest,
  type ManifestServer,
} from "../manifest/manifest.ts"
import { namespaceOf, resourceNameOf } from "../manifest/kubernetes.ts"
import { pathInKeysFolder, type KeyFile, missingKeyFailure, readKeyFile } from "./files.ts"
import type { KeyAndCertificate } from "./x509.ts"

/** A CA whose key is at hand. */
export interface Authority {
  readonly key: KeyObject
  readonly certificate: X509Certificate
  /** All certificates of the file that `tls.ca` names. */
  readonly trusted: ReadonlyArray<X509Certificate>
}

/** Returns the files to write so that every server has a certificate for its host. */
export async function planCertificates(
  manifest: Manifest,
  rotate: KeyHolder | undefined,
): Promise<ReadonlyArray<KeyFile>> {
  const [caFile, caKeyFile] = [caCertificatePath(manifest), pathInKeysFolder(manifest, "ca.key")]
  if (caFile === undefined) return []
  const { servers } = manifest.log
  const pemOf = ({ name }: ManifestServer): string => keyFilePathOf(manifest, `server-${name}`, "pem")
  const isFirst = !existsSync(caFile)
  if (isFirst && servers.some((server) => existsSync(pemOf(server))))
    throw new Failure(
      "refused",
      missingKeyFailure(caFile).message,
      "find the certificate of the CA that signed the existing server certificates, and copy it to the path shown above",
    )
  const existing = isFirst ? undefined : readAuthority(caFile, caKeyFile)
  const uncertified = servers.filter(
    (one) => rotate === `server-${one.name}` || !isCertified(manifest, one, existing),
  )
  if (uncertified.length === 0) return []
  const refusal = (reason: string): Failure =>
    new Failure(
      "refused",
      `cannot issue server certificates: ${reason}. Nothing was changed.`,
      `correct that, or have your own CA issue the certificates ${uncertified.map(pemOf).join(", ")}, valid for both TLS server and TLS client authentication. Put each certificate's private key in the same folder, with the extension .key`,
    )
  const { createCertificateAuthority } = await import("./x509.ts")
  const created = isFirst ? await createCertificateAuthority(manifest.group) : undefined
  const ca = created ? authorityOf(created.key, parseCertificates(created.pem)) : existing
  if (ca === undefined)
    throw refusal(`${caKeyFile} is missing, or is not the unencrypted key of a certificate in ${caFile}`)
  const files = created ? filesOf(created, caKeyFile, caFile) : []
  for (const server of uncertified) {
    const issued = await certify(manifest, server, ca).catch((cause: unknown) => {
      throw refusal(`the CA in ${caFile} cannot be used, because ${errorMessageOf(cause)}`)
    })
    files.push(...issued)
  }
  return files
}

/** Returns the files of a new key and certificate for a server. Throws if clients would reject it. */
export async function certify(
  manifest: Manifest,
  server: ManifestServer,
  ca: Authority,
): Promise<ReadonlyArray<KeyFile>> {
  const pathOf = (kind: "pem" | "key"): string => keyFilePathOf(manifest, `server-${server.name}`, kind)
  return filesOf(await issue(ca, server.name, hostsOf(manifest, server)), pathOf("key"), pathOf("pem"))
}

/** Parses all certificates of a PEM file. Throws if there is none, or if one is damaged. */
export function parseCertificates(text: string): ReadonlyArray<X509Certificate> {
  const blocks = text.match(/-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g) ?? [text]
  return blocks.map((block) => new X509Certificate(block))
}

/** Returns the CA in `caFile` to which the key belongs, if there is one. */
export function readAuthority(caFile: string, caKeyFile: string): Authority | undefined {
  const trusted = readKeyFile(caFile, parseCertificates) ?? []
  try {
    const key = readKeyFile(caKeyFile, createPrivateKey)
    return key && authorityOf(key, trusted)
  } catch {
    return undefined // an unusable key matters only if a certificate is needed
  }
}

function authorityOf(key: KeyObject, trusted: ReadonlyArray<X509Certificate>): Authority | undefined {
  const certificate = trusted.find((one) => one.checkPrivateKey(key))
  return certificate && { key, certificate, trusted }
}

/** Whether a server can keep its certificate. One that another CA issued only needs to name the host. */
function isCertified(manifest: Manifest, server: ManifestServer, ca: Authority | undefined): boolean {
  const pathOf = (kind: "pem" | "key"): string => keyFilePathOf(manifest, `server-${server.name}`, kind)
  const certificate = readKeyFile(pathOf("pem"), (text) => new X509Certificate(text))
  const key = readKeyFile(pathOf("key"), createPrivateKey)
  if (certificate === undefined || (key !== undefined && !certificate.checkPrivateKey(key))) return false
  const isNamed = (host: string): boolean =>
    (isIP(host) === 0 ? certificate.checkHost(host) : certificate.checkIP(host)) !== undefined
  if (ca === undefined || !certificate.verify(ca.certificate.publicKey)) return isNamed(server.host)
  // `checkIssued` also compares the key identifiers
  return certificate.checkIssued(ca.certificate) && hostsOf(manifest, server).every(isNamed)
}

/** Returns the names under which clients reach a server: its host, and on Kubernetes the chart's Service. */
function hostsOf(manifest: Manifest, { host }: ManifestServer): ReadonlyArray<string> {
  if (manifest.kubernetes === undefined) return [host]
  const service = resourceNameOf(manifest, "nats")
  const qualified = `${service}.${namespaceOf(manifest)}`
  const clusterDomain = /\.svc\.(.+)$/.exec(host)?.[1] ?? "cluster.local"
  return [host, service, qualified, `${qualified}.svc`, `${qualified}.svc.${clusterDomain}`]
}

/** Issues a certificate, followed by its intermediate CAs. Throws if clients would reject it. */
async function issue(ca: Authority, name: string, hosts: ReadonlyArray<string>): Promise<KeyAndCertificate> {
  const { issueServerCertificate } = await import("./x509.ts")
  const intermediates = intermediatesOf(ca)
  const { key, pem } = await issueServerCertificate(
    { key: ca.key, pem: ca.certificate.toString() },
    { name, hosts },
  )
  const issued = { key, pem: [pem, ...intermediates.map((one) => one.toString().trim())].join("\n") }
  await checkHandshake(issued, ca)
  return issued
}

/** Returns the chain from the CA up to its root, without the root. Throws if the root is missing. */
function intermediatesOf({ certificate, trusted }: Omit<Authority, "key">): ReadonlyArray<X509Certificate> {
  if (certificate.subject === certificate.issuer) return []
  const others = trusted.filter((one) => one !== certificate)
  const parent = others.find((one) => certificate.checkIssued(one) && certificate.verify(one.publicKey))
  if (parent === undefined)
    throw new Error(
      `the file lacks the certificate of its issuer (${certificate.issuer.replaceAll("\n", ", ")}); it must hold the whole chain, including the root`,
    )
  return [certificate, ...intermediatesOf({ certificate: parent, trusted: others })]
}

/** Performs a TLS handshake in memory, which applies the CA's validity period, key usage and constraints. */
async function checkHandshake({ key, pem }: KeyAndCertificate, { trusted }: Authority): Promise<void> {
  const [near, far] = duplexPair()
  const secureContext = createSecureContext({ key: key.export({ format: "pem", type: "pkcs8" }), cert: pem })
  const server = new TLSSocket(far, { isServer: true, secureContext }).on("error", () => undefined)
  const client = connect({ socket: near, ca: trusted.map(String), checkServerIdentity: () => undefined })
  try {
    await once(client, "secureConnect")
  } catch (cause) {
    throw new Error(`clients would reject its certificates (${errorMessageOf(cause)})`, { cause })
  } finally {
    client.destroy()
    server.destroy()
  }
}

/** Returns the files of a private key and its certificate. */
export function filesOf({ key, pem }: KeyAndCertificate, keyPath: string, pemPath: string): Array<KeyFile> {
  return [
    { path: keyPath, text: key.export({ format: "pem", type: "pkcs8" }).toString() },
    { path: pemPath, text: `${pem}\n` },
  ]
}
