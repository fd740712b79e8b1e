import { X509Certificate } from "node:crypto"
import { readFileSync } from "node:fs"
import { isIP } from "node:net"
import { basename } from "node:path"
import { Failure, reasonOf } from "../failure.ts"
import { permissionsOf } from "../keys/permissions.ts"
import { authorityFile, type Holder, keyFile, type Manifest, type Server } from "../manifest/manifest.ts"
import { type File, yamlFile } from "./files.ts"

// Copies of what `lockstep keys` has made, so that each place gets its own secrets and no others.

export const AUTHORITY = "ca.pem"

export function authority(manifest: Manifest): ReadonlyArray<File> {
  const file = authorityFile(manifest)
  return file === undefined ? [] : [{ ...copy(file), path: AUTHORITY }]
}

export function keyOf(manifest: Manifest, holder: Holder, kind: "key" | "pub" | "pem" = "key"): File {
  return copy(keyFile(manifest, holder, kind))
}

/** With its key. Nothing without TLS. */
export function certificateOf(manifest: Manifest, { name, host }: Server): ReadonlyArray<File> {
  if (manifest.tls === undefined) return []
  const file = keyFile(manifest, `server-${name}`, "pem")
  const certificate = copy(file)
  if (!isFor(new X509Certificate(certificate.text), host))
    throw new Failure(
      "refused",
      `${file} is not for ${host}, so nobody would believe ${name}. Nothing was changed.`,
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

/** For the configuration of a server that has its copies in this folder. */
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
      "lockstep keys; or put it back, if it was moved",
    )
  }
}

/** For a folder in which `lockstep` can run: the manifest, the operator's secret key, and everybody's public one. */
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
