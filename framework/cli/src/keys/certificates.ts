import { createPrivateKey, X509Certificate } from "node:crypto"
import { existsSync } from "node:fs"
import { isIP } from "node:net"
import { Failure } from "../failure.ts"
import {
  caCertificatePath,
  type KeyHolder,
  keyFilePathOf,
  type Manifest,
  type ManifestServer,
} from "../manifest/manifest.ts"
import { pathInKeysFolder, type KeyFile, missingKeyFailure, readKeyFile } from "./files.ts"
import type { KeyAndCertificate } from "./x509.ts"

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
  const uncertified = servers.filter(
    (one) => rotate === `server-${one.name}` || !isCertified(one, pemOf(one)),
  )
  if (uncertified.length === 0) return []
  const { createCertificateAuthority, issueServerCertificate } = await import("./x509.ts")
  const ca = isFirst ? await createCertificateAuthority(manifest.group) : readAuthority(caFile, caKeyFile)
  if (ca === undefined)
    throw new Failure(
      "refused",
      `cannot issue server certificates: ${caKeyFile} is missing or is not the P-256 key of ${caFile}. Nothing was changed.`,
      `have your own CA issue the certificates ${uncertified.map(pemOf).join(", ")}, valid for both TLS server and TLS client authentication. Put each certificate's private key in the same folder, with the extension .key`,
    )
  const files = isFirst ? filesOf(ca, caKeyFile, caFile) : []
  for (const server of uncertified) {
    const key = keyFilePathOf(manifest, `server-${server.name}`, "key")
    files.push(...filesOf(await issueServerCertificate(ca, server), key, pemOf(server)))
  }
  return files
}

function isCertified({ host }: ManifestServer, file: string): boolean {
  const certificate = readKeyFile(file, (text) => new X509Certificate(text))
  const key = readKeyFile(file.replace(/pem$/, "key"), createPrivateKey)
  if (certificate === undefined || (key !== undefined && !certificate.checkPrivateKey(key))) return false
  return (isIP(host) === 0 ? certificate.checkHost(host) : certificate.checkIP(host)) !== undefined
}

function readAuthority(caFile: string, caKeyFile: string): KeyAndCertificate | undefined {
  const certificate = readKeyFile(caFile, (text) => new X509Certificate(text))
  const key = readKeyFile(caKeyFile, createPrivateKey)
  if (key?.asymmetricKeyDetails?.namedCurve !== "prime256v1") return undefined
  return certificate?.checkPrivateKey(key) ? { key, pem: certificate.toString() } : undefined
}

function filesOf({ key, pem }: KeyAndCertificate, keyPath: string, pemPath: string): Array<KeyFile> {
  return [
    { path: keyPath, text: key.export({ format: "pem", type: "pkcs8" }).toString() },
    { path: pemPath, text: `${pem}\n` },
  ]
}
