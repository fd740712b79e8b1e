import { KeyObject, subtle } from "node:crypto"
import { isIP } from "node:net"
import type { ManifestServer } from "../manifest/manifest.ts"

await import("reflect-metadata") // must load before @peculiar/x509
const x509 = await import("@peculiar/x509")

/** A private key and its PEM-encoded certificate. */
export interface KeyAndCertificate {
  readonly key: KeyObject
  readonly pem: string
}

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" }
const DAY_MS = 86_400_000

/** Creates a self-signed CA that is valid for ten years. */
export async function createCertificateAuthority(group: string): Promise<KeyAndCertificate> {
  const keys = await subtle.generateKey(ALGORITHM, true, ["sign", "verify"])
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    ...validityFor(3650),
    name: `CN=Lockstep ${group}`,
    keys,
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  })
  return { key: KeyObject.from(keys.privateKey), pem: certificate.toString("pem") }
}

/**
 * Issues a server certificate that is valid for two years. It also allows client authentication, which
 * cluster routes need.
 */
export async function issueServerCertificate(
  ca: KeyAndCertificate,
  { name, host }: ManifestServer,
): Promise<KeyAndCertificate> {
  const { publicKey, privateKey } = await subtle.generateKey(ALGORITHM, true, ["sign", "verify"])
  const issuer = new x509.X509Certificate(ca.pem)
  const certificate = await x509.X509CertificateGenerator.create({
    ...validityFor(730),
    subject: `CN=Lockstep server ${name}`,
    issuer: issuer.subjectName,
    publicKey,
    signingKey: ca.key.toCryptoKey(ALGORITHM, false, ["sign"]),
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension([
        x509.ExtendedKeyUsage.serverAuth,
        x509.ExtendedKeyUsage.clientAuth,
      ]),
      new x509.SubjectAlternativeNameExtension([{ type: isIP(host) === 0 ? "dns" : "ip", value: host }]),
      await x509.AuthorityKeyIdentifierExtension.create(issuer.publicKey),
    ],
  })
  return { key: KeyObject.from(privateKey), pem: certificate.toString("pem") }
}

/**
 * Returns the validity period of a certificate that lasts `days` days. The period starts one day in the past,
 * to allow for clock skew.
 */
function validityFor(days: number) {
  const [notBefore, notAfter] = [new Date(Date.now() - DAY_MS), new Date(Date.now() + days * DAY_MS)]
  return { notBefore, notAfter, signingAlgorithm: ALGORITHM }
}
