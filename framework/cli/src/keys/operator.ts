import { existsSync, readFileSync } from "node:fs"
import { Failure } from "@lockstep/operator/text"
import { parseKey } from "@lockstep/nats"
import { managesServers } from "../manifest/existing-cluster.ts"
import { caCertificatePath, type KeyHolder, type Manifest, natsServerUrlOf } from "../manifest/manifest.ts"
import { missingKeyFailure } from "./files.ts"
import { type HolderLogin, loginFilesOf, loginOf } from "./login.ts"

/** Server addresses and credentials for connecting as the operator, or as another holder. */
export type OperatorConnectionOptions = HolderLogin & { readonly servers: ReadonlyArray<string> }

/** Returns the operator's connection options. Throws a `Failure` if one of their files is missing. */
export function operatorConnectionOptionsOf(manifest: Manifest): OperatorConnectionOptions {
  return connectionOptionsOf(manifest, "operator")
}

/** Returns a holder's connection options on this machine. Throws a `Failure` if a file is missing. */
export function connectionOptionsOf(manifest: Manifest, holder: KeyHolder): OperatorConnectionOptions {
  checkLoginFiles(manifest, holder)
  const login = loginOf(manifest, holder)
  checkHolder(login.keyFile, holder)
  return { servers: manifest.log.servers.map(natsServerUrlOf), ...login }
}

/** The servers would accept another holder's key, and then drop every request, as if the replicas were down. */
function checkHolder(keyFile: string, holder: KeyHolder): void {
  let owner: string | undefined
  try {
    owner = parseKey(readFileSync(keyFile, "utf8")).issued?.holder
  } catch {
    return // the login reports a file that is unreadable or corrupt
  }
  if (owner !== undefined && owner !== holder)
    throw new Failure(
      "refused",
      `${keyFile} holds the key of ${owner}, not that of ${holder}. Nothing was sent.`,
      `put back the file that lockstep keys made for ${holder}`,
    )
}

/** Throws a `Failure` that says where to get the file, if the holder lacks one or the CA certificate. */
export function checkLoginFiles(manifest: Manifest, holder: KeyHolder): void {
  const files = [...loginFilesOf(manifest, holder), caCertificatePath(manifest)]
  const missing = files.find((file) => file !== undefined && !existsSync(file))
  if (missing === undefined) return
  if (missing === files[0] || managesServers(manifest)) throw missingKeyFailure(missing)
  throw new Failure(
    "refused",
    `${missing} does not exist. Nothing was changed.`,
    "get that file from the cluster's administrator; lockstep permissions prints what to ask for",
  )
}
