import { X509Certificate } from "node:crypto"
import { existsSync, readFileSync } from "node:fs"
import { isIP } from "node:net"
import { basename } from "node:path"
import { Failure, errorMessageOf } from "@lockstep/operator/text"
import { readSecret } from "@lockstep/replica-service/secrets"
import { loginFilesOf } from "../keys/login.ts"
import { checkLoginFiles } from "../keys/operator.ts"
import { natsPermissionsOf } from "../keys/permissions.ts"
import { secretFileOf } from "../manifest/environment.ts"
import { managesServers } from "../manifest/existing-cluster.ts"
import {
  caCertificatePath,
  type KeyHolder,
  keyFilePathOf,
  type Manifest,
  type ManifestServer,
} from "../manifest/manifest.ts"
import { firstWorkersOf } from "../manifest/workers.ts"
import { type RenderedFile, yamlFile } from "./files.ts"

// Copies the files from `lockstep keys` into the rendered output, so that each host or container gets only
// its own secrets.

export const CA_FILE_NAME = "ca.pem"

export function caCertificateFiles(manifest: Manifest): ReadonlyArray<RenderedFile> {
  const file = caCertificatePath(manifest)
  return file === undefined ? [] : [{ ...copyOfKeyFile(file), path: CA_FILE_NAME }]
}

export function renderKeyFileCopy(
  manifest: Manifest,
  holder: KeyHolder,
  kind: "key" | "pub" | "pem" = "key",
): RenderedFile {
  return copyOfKeyFile(keyFilePathOf(manifest, holder, kind))
}

/** Returns copies of a holder's key, and of the other files with which it logs in. */
export function loginFiles(manifest: Manifest, holder: KeyHolder): ReadonlyArray<RenderedFile> {
  checkLoginFiles(manifest, holder)
  return loginFilesOf(manifest, holder).map(copyOfKeyFile)
}

/** Returns copies of the manifest's `secrets`. Every process that loads the classes gets them. */
export function secretFiles(manifest: Manifest): ReadonlyArray<RenderedFile> {
  return (manifest.secrets ?? []).map((name) => {
    const file = secretFileOf(manifest, name)
    try {
      return { path: basename(file), text: readSecret(file) }
    } catch (cause) {
      const next = `save the value of ${name} in that file, then run lockstep keys, which makes it private`
      throw new Failure("refused", `${errorMessageOf(cause)}. Nothing was changed.`, next)
    }
  })
}

/** Returns copies of a server's certificate and private key, or an empty list without TLS. */
export function serverCertificateFiles(
  manifest: Manifest,
  { name, host }: ManifestServer,
): ReadonlyArray<RenderedFile> {
  if (manifest.tls === undefined) return []
  const file = keyFilePathOf(manifest, `server-${name}`, "pem")
  const certificate = copyOfKeyFile(file)
  if (!isCertificateForHost(new X509Certificate(certificate.text), host))
    throw new Failure(
      "refused",
      `${file} is not valid for host ${host}, so clients would reject server ${name}. Nothing was changed.`,
      `lockstep keys --rotate server-${name}`,
    )
  return [certificate, renderKeyFileCopy(manifest, `server-${name}`)]
}

export function isCertificateForHost(certificate: X509Certificate, host: string): boolean {
  return (
    (isIP(host) === 0 ? certificate.checkHost(host, { subject: "never" }) : certificate.checkIP(host)) !==
    undefined
  )
}

/** Returns the TLS paths for the configuration of a server whose certificate files are in `folder`. */
export function tlsPaths({ name }: ManifestServer, folder: string): Record<"ca" | "cert" | "key", string> {
  return {
    ca: `${folder}/${CA_FILE_NAME}`,
    cert: `${folder}/server-${name}.pem`,
    key: `${folder}/server-${name}.key`,
  }
}

/** Returns a copy of a key or certificate file, under its base name. */
export function copyOfKeyFile(file: string): RenderedFile {
  try {
    return { path: basename(file), text: readFileSync(file, "utf8") }
  } catch (cause) {
    throw new Failure(
      "refused",
      `a key or certificate cannot be read (${errorMessageOf(cause)}). Nothing was changed.`,
      "run lockstep keys, or restore the file if it was moved",
    )
  }
}

/**
 * Returns the files needed to run every `lockstep` command as the operator: the manifest, the operator's login,
 * the login of an upgrade's temporary replica, and all public keys and server certificates.
 */
export function operatorFiles(manifest: Manifest, actors: string): ReadonlyArray<RenderedFile> {
  const hasSurge = loginFilesOf(manifest, "replica-surge").every((file) => existsSync(file))
  return [
    ...commandFiles(manifest, actors),
    ...secretFiles(manifest),
    ...(hasSurge ? loginFiles(manifest, "replica-surge") : []),
  ]
}

/**
 * Returns the files of the truncation service. It needs no settings of groups, and may run a release whose classes do not
 * know every group. That release may have the previous version of Lockstep, which refuses a setting that it lacks.
 */
export function truncationFiles(manifest: Manifest, actors: string): ReadonlyArray<RenderedFile> {
  return [...commandFiles({ ...manifest, groups: {}, links: [] }, actors), ...secretFiles(manifest)]
}

/** Returns the manifest of the backup service, which lies beside the files of the truncation service. */
export function backupManifestFile(manifest: Manifest, actors: string): RenderedFile {
  return manifestCopy("backup.yaml", manifest, actors)
}

function commandFiles(manifest: Manifest, actors: string): ReadonlyArray<RenderedFile> {
  const certified = manifest.tls === undefined || !managesServers(manifest) ? [] : manifest.log.servers
  return [
    manifestCopy("lockstep.yaml", manifest, actors),
    ...loginFiles(manifest, "operator"),
    ...[...natsPermissionsOf(manifest).keys()].map((holder) => renderKeyFileCopy(manifest, holder, "pub")),
    ...certified.map(({ name }) => renderKeyFileCopy(manifest, `server-${name}`, "pem")),
  ]
}

function manifestCopy(path: string, manifest: Manifest, actors: string): RenderedFile {
  // The gateways have settings of their own.
  const {
    folder: _folder,
    placeOf: _placeOf,
    guests: _guests,
    gateway: _gateway,
    unplacedGroups: _unplacedGroups,
    tls,
    ...rest
  } = manifest
  // Only rendering needs the servers' image, and the previous version of Lockstep refuses that setting.
  const settings = { ...rest, log: { ...rest.log, image: undefined }, replicas: firstWorkersOf(manifest) }
  return yamlFile(path, { ...settings, actors, keys: ".", tls: tls && { ca: CA_FILE_NAME } })
}
