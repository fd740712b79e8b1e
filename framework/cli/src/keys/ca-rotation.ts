import { X509Certificate } from "node:crypto"
import { readFileSync, rmSync } from "node:fs"
import { Failure } from "@lockstep/operator/text"
import { managesServers } from "../manifest/existing-cluster.ts"
import { caCertificatePath, keyFilePathOf, type Manifest, type ManifestServer } from "../manifest/manifest.ts"
import { type Authority, certify, filesOf, parseCertificates, readAuthority } from "./certificates.ts"
import { type KeyFile, missingKeyFailure, pathInKeysFolder, readKeyFile, writeKeyFiles } from "./files.ts"

/** A process with the files of one step accepts every process with those of the step before, and the reverse. */
export type CaRotationStep = "trust" | "issue" | "retire"

export const AFTER_CA_STEP: Readonly<Record<CaRotationStep, string>> = {
  trust:
    "Next: run lockstep render, install its files on every host, and give the CA file to every caller and guest. Only then: lockstep keys --rotate-ca issue",
  issue:
    "Next: run lockstep render, and install its files. Once lockstep doctor finds no server with an old certificate: lockstep keys --rotate-ca retire",
  retire:
    "Next: run lockstep render, install its files, and give the CA file to every caller and guest. Back up the new ca.key.",
}

/** Takes one step of replacing the servers' CA, and returns the paths written. An interrupted step can be repeated. */
export async function rotateCa(manifest: Manifest, step: CaRotationStep): Promise<ReadonlyArray<string>> {
  const [caFile, nextKeyFile] = [ownCaFileOf(manifest), pathInKeysFolder(manifest, "ca-next.key")]
  const write = (files: ReadonlyArray<KeyFile>): ReadonlyArray<string> => {
    writeKeyFiles(manifest, files)
    return files.map(({ path }) => path)
  }
  const next = readAuthority(caFile, nextKeyFile)
  if (step === "trust") {
    if (next !== undefined) return []
    const { createCertificateAuthority } = await import("./x509.ts")
    const { key, pem } = await createCertificateAuthority(`${manifest.group} ${new Date().toISOString()}`)
    // The old CA stays first, so that `lockstep doctor` reports its expiry until it is retired.
    return write(
      filesOf({ key, pem: `${readFileSync(caFile, "utf8").trimEnd()}\n${pem}` }, nextKeyFile, caFile),
    )
  }
  if (next === undefined)
    throw refusal("no rotation of the CA is under way", "to begin one: lockstep keys --rotate-ca trust")
  const outdated = manifest.log.servers.filter((server) => !isIssuedBy(next, manifest, server))
  if (step === "issue")
    return write((await Promise.all(outdated.map((one) => certify(manifest, one, next)))).flat())
  if (outdated.length > 0)
    throw refusal(
      `the new CA has issued no certificate for ${outdated.map(({ name }) => name).join(", ")}`,
      "lockstep keys --rotate-ca issue",
    )
  const written = write(
    filesOf(
      { key: next.key, pem: next.certificate.toString().trim() },
      pathInKeysFolder(manifest, "ca.key"),
      caFile,
    ),
  )
  rmSync(nextKeyFile)
  return written
}

/** Returns the path of the CA file. Throws a `Failure` unless Lockstep has made all its certificates. */
function ownCaFileOf(manifest: Manifest): string {
  const file = caCertificatePath(manifest)
  if (!managesServers(manifest))
    throw refusal("the CA belongs to the existing cluster", "ask its administrator")
  if (file === undefined) throw refusal("the manifest has no CA", "set tls.ca, then run lockstep keys")
  const trusted = readKeyFile(file, parseCertificates)
  if (trusted === undefined) throw missingKeyFailure(file)
  if (trusted.every(({ subject }) => subject.startsWith("CN=Lockstep "))) return file
  throw refusal(
    `${file} holds a CA that lockstep keys did not make`,
    "take the three steps with your own CA (docs/reference/rules/deployment.md#your-own-certificate-authority)",
  )
}

function isIssuedBy({ certificate }: Authority, manifest: Manifest, { name }: ManifestServer): boolean {
  const own = readKeyFile(
    keyFilePathOf(manifest, `server-${name}`, "pem"),
    (text) => new X509Certificate(text),
  )
  return own?.verify(certificate.publicKey) === true
}

function refusal(problem: string, next: string): Failure {
  return new Failure("refused", `${problem}. Nothing was changed.`, next)
}
