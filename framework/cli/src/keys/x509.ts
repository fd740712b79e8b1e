import { KeyObject, subtle } from "node:crypto"
import { isIP } from "node:net"

await import("reflect-metadata") // must load before @peculiar/x509
const x509 = await import("@peculiar/x509")

/** A private key and its PEM-encoded certificate. */
export interface KeyAndCertificate {
  readonly key: KeyObject
  readonly pem: string
}

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" }
/** The signature algorithm for each kind of CA key, by its curve or else its type. */
const SIGNING_ALGORITHMS: Readonly<Record<string, { readonly name: string } & Partial<typeof ALGORITHM>>> = {
  prime256v1: ALGORITHM,
  secp384r1: { name: "ECDSA", namedCurve: "P-384", hash: "SHA-384" },
  secp521r1: { name: "ECDSA", namedCurve: "P-521", hash: "SHA-512" },
  rsa: { name: "RSASSA-PKCS1-v1_5", hash: "SHA-256" },
  ed25519: { name: "Ed25519" },
}
const DAY_MS = 86_400_000

/** Creates a self-signed CA that is valid for ten years. */
export async function createCertificateAuthority(group: string): Promise<KeyAndCertificate> {
  const keys = await subtle.generateKey(ALGORITHM, true, ["sign", "verify"])
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    ...validityFor(3650),
    signingAlgorithm: ALGORITHM,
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
 * cluster routes need. Throws a TypeError if the CA's key is of an unsupported kind.
 */
export async function issueServerCertificate(
  ca: KeyAndCertificate,
  { name, hosts }: { readonly name: string; readonly hosts: ReadonlyArray<string> },
): Promise<KeyAndCertificate> {
  const kind = ca.key.asymmetricKeyDetails?.namedCurve ?? ca.key.asymmetricKeyType ?? "unknown"
  const signingAlgorithm = SIGNING_ALGORITHMS[kind]
  if (signingAlgorithm === undefined)
    throw new TypeError(`the CA's key is of type ${kind}, and not RSA, P-256, P-384, P-521 or Ed25519`)
  const { publicKey, privateKey } = await subtle.generateKey(ALGORITHM, true, ["sign", "verify"])
  const issuer = new x509.X509Certificate(ca.pem)
  // CAs derive their identifiers in different ways, and verifiers compare the bytes
  const issuerKeyId = issuer.getExtension(x509.SubjectKeyIdentifierExtension)?.keyId
  const certificate = await x509.X509CertificateGenerator.create({
    ...validityFor(730),
    signingAlgorithm,
    subject: `CN=Lockstep server ${name}`,
    issuer: issuer.subjectName,
    publicKey,
    signingKey: ca.key.toCryptoKey(signingAlgorithm, false, ["sign"]),
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension([
        x509.ExtendedKeyUsage.serverAuth,
        x509.ExtendedKeyUsage.clientAuth,
      ]),
      new x509.SubjectAlternativeNameExtension(
        hosts.map((value) => ({ type: isIP(value) === 0 ? "dns" : "ip", value })),
      ),
      ...(issuerKeyId === undefined ? [] : [new x509.AuthorityKeyIdentifierExtension(issuerKeyId)]),
    ],
  })
  return { key: KeyObject.from(privateKey), pem: certificate.toString("pem") }
}

/**
 * Returns the validity period of a certificate that lasts `days` days. The period starts one day in the past,
 * to allow for clock skew.
 */
function validityFor(days: number): { readonly notBefore: Date; readonly notAfter: Date } {
  return { notBefore: new Date(Date.now() - DAY_MS), notAfter: new Date(Date.now() + days * DAY_MS) }
}
