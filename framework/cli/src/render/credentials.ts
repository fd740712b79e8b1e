import { X509Certificate } from "node:crypto"
import { readFileSync } from "node:fs"
import { isIP } from "node:net"
import { basename } from "node:path"
import { Failure, reasonOf } from "../failure.ts"
import { permissionsOf } from "../keys/permissions.ts"
import { authorityFile, type Holder, keyFile, type Manifest, type Server } from "../manifest/manifest.ts"
import { type File, yamlFile } from "./files.ts"

// Copies the files from `lockstep keys` into the rendered output, so that each host or container gets only
// its own secrets.

export const AUTHORITY = "ca.pem"

export function authority(manifest: Manifest): ReadonlyArray<File> {
  const file = authorityFile(manifest)
  return file === undefined ? [] : [{ ...copy(file), path: AUTHORITY }]
}

export function keyOf(manifest: Manifest, holder: Holder, kind: "key" | "pub" | "pem" = "key"): File {
  return copy(keyFile(manifest, holder, kind))
}

/** Returns copies of a server's certificate and private key, or an empty list without TLS. */
export function certificateOf(manifest: Manifest, { name, host }: Server): ReadonlyArray<File> {
  if (manifest.tls === undefined) return []
  const file = keyFile(manifest, `server-${name}`, "pem")
  const certificate = copy(file)
  if (!isFor(new X509Certificate(certificate.text), host))
    throw new Failure(
      "refused",
      `${file} is not valid for host ${host}, so clients would reject server ${name}. Nothing was changed.`,
      `lockstep keys --rotate server-${name}`,
    )
  return [certificate, keyOf(manifest, `server-${name}`)]
}

export function isFor(certificate: X509Certificate, host: string): boolean {
  return (
    (isIP(host) === 0 ? certificate.checkHost(host, { subject: "never" }) : certificate.checkIP(host)) !==
    undefined
  )
}

/** Returns the TLS paths for the configuration of a server whose certificate files are in `folder`. */
export function tlsPaths({ name }: Server, folder: string): Record<"ca" | "cert" | "key", string> {
  return {
    ca: `${folder}/${AUTHORITY}`,
    cert: `${folder}/server-${name}.pem`,
    key: `${folder}/server-${name}.key`,
  }
}

function copy(file: string): File {
  try {
    return { path: basename(file), text: readFileSync(file, "utf8") }
  } catch (cause) {
    throw new Failure(
      "refused",
      `a key or certificate cannot be read (${reasonOf(cause)}). Nothing was changed.`,
      "run lockstep keys, or restore the file if it was moved",
    )
  }
}

/**
 * Returns the files needed to run `lockstep` as the operator: the manifest, the operator's secret key, and
 * all public keys and server certificates.
 */
export function operatorFiles(manifest: Manifest, actors: string): ReadonlyArray<File> {
  const { folder: _folder, placeOf: _placeOf, tls, ...said } = manifest
  const certified = tls === undefined ? [] : manifest.log.servers
  return [
    yamlFile("lockstep.yaml", { ...said, actors, keys: ".", tls: tls && { ca: AUTHORITY } }),
    keyOf(manifest, "operator"),
    ...[...permissionsOf(manifest).keys()].map((holder) => keyOf(manifest, holder, "pub")),
    ...certified.map(({ name }) => keyOf(manifest, `server-${name}`, "pem")),
  ]
}
