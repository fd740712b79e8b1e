import { createPrivateKey, X509Certificate } from "node:crypto"
import { isIP } from "node:net"
import { Failure } from "@lockstep/operator/text"
import { type GatewayManifest, withGateway } from "../manifest/gateway.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { namespaceOf, resourceNameOf } from "../manifest/kubernetes.ts"
import { filesOf } from "./certificates.ts"
import { type KeyFile, pathInKeysFolder, readKeyFile } from "./files.ts"

// The gateway has a CA of its own. With a certificate from the servers' CA, it could pose as a server.

/** The remaining validity at which a certificate is renewed. `lockstep doctor` fails from the same day. */
const RENEWAL_MS = 30 * 86_400_000

export function gatewayCertificatePathsOf(manifest: Manifest): Record<"certFile" | "keyFile", string> {
  return {
    certFile: pathInKeysFolder(manifest, "gateway.pem"),
    keyFile: pathInKeysFolder(manifest, "gateway.key"),
  }
}

/** Returns the files to write so that the gateway has a certificate. Never replaces one from another CA. */
export async function planGatewayCertificate(written: Manifest): Promise<ReadonlyArray<KeyFile>> {
  const manifest = withGateway(written)
  if (manifest?.gateway.tls !== true) return []
  const { certFile, keyFile } = gatewayCertificatePathsOf(manifest)
  const [caFile, caKeyFile] = [
    pathInKeysFolder(manifest, "gateway-ca.pem"),
    pathInKeysFolder(manifest, "gateway-ca.key"),
  ]
  const [current, issuer] = [certFile, caFile].map((file) =>
    readKeyFile(file, (text) => new X509Certificate(text)),
  )
  const hosts = namesOf(manifest)
  const isOurs = issuer !== undefined && current?.verify(issuer.publicKey) === true
  if (current !== undefined && (!isOurs || isUpToDate(current, hosts, keyFile))) return []
  if (issuer === undefined && readKeyFile(keyFile, String) !== undefined)
    throw new Failure(
      "refused",
      `${keyFile} exists, but ${certFile} does not. Nothing was changed.`,
      "put the key's certificate there, or delete the key so that lockstep keys generates both",
    )
  const { createCertificateAuthority, issueServerCertificate } = await import("./x509.ts")
  const ca = issuer
    ? { pem: issuer.toString(), key: readKeyFile(caKeyFile, createPrivateKey) }
    : await createCertificateAuthority(`${manifest.group} gateway`)
  if (ca.key === undefined || issuer?.checkPrivateKey(ca.key) === false)
    throw new Failure(
      "refused",
      `cannot issue the gateway's certificate: ${caKeyFile} is missing, or is not the key of ${caFile}. Nothing was changed.`,
      `restore that file, or put a certificate of your own into ${certFile}, and its key into ${keyFile}`,
    )
  const authority = { pem: ca.pem, key: ca.key }
  const issued = await issueServerCertificate(authority, { name: "gateway", hosts })
  return [...(issuer ? [] : filesOf(authority, caKeyFile, caFile)), ...filesOf(issued, keyFile, certFile)]
}

/** Throws a `Failure` unless the gateway's certificate and key exist and belong together. */
export function checkGatewayCertificate(manifest: Manifest): void {
  const { certFile, keyFile } = gatewayCertificatePathsOf(manifest)
  const [certificate, key] = [
    readKeyFile(certFile, (text) => new X509Certificate(text)),
    readKeyFile(keyFile, createPrivateKey),
  ]
  if (certificate !== undefined && key !== undefined && certificate.checkPrivateKey(key)) return
  const problem =
    certificate && key
      ? `${keyFile} is not the key of ${certFile}`
      : `${certificate ? keyFile : certFile} does not exist`
  throw new Failure(
    "refused",
    `${problem}. Nothing was changed.`,
    "run lockstep keys, or put your own certificate and its key there",
  )
}

/** Returns the names under which callers reach the gateway, including its Service on Kubernetes. */
function namesOf(manifest: GatewayManifest): ReadonlyArray<string> {
  const { gateway, kubernetes } = manifest
  const service = resourceNameOf(manifest, "gateway")
  const qualified = `${service}.${namespaceOf(manifest)}`
  const services = kubernetes
    ? [service, qualified, `${qualified}.svc`, `${qualified}.svc.cluster.local`]
    : []
  return [...new Set([...gateway.hosts, ...gateway.names, ...services, "localhost", "127.0.0.1"])]
}

function isUpToDate(certificate: X509Certificate, names: ReadonlyArray<string>, keyFile: string): boolean {
  const key = readKeyFile(keyFile, createPrivateKey)
  return (
    key !== undefined &&
    certificate.checkPrivateKey(key) &&
    certificate.validToDate.getTime() - Date.now() >= RENEWAL_MS &&
    names.every(
      (name) => (isIP(name) === 0 ? certificate.checkHost(name) : certificate.checkIP(name)) !== undefined,
    )
  )
}
