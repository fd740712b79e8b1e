import { existsSync } from "node:fs"
import { caCertificatePath, keyFilePathOf, type Manifest, natsServerUrlOf } from "../manifest/manifest.ts"
import { missingKeyFailure } from "./files.ts"

/** Server addresses and credentials for connecting as the operator. */
export interface OperatorConnectionOptions {
  readonly servers: ReadonlyArray<string>
  readonly keyFile: string
  readonly tls?: { readonly caFile: string }
}

/**
 * Returns the operator's connection options. Throws a `Failure` if the operator's key or the CA certificate
 * is missing.
 */
export function operatorConnectionOptionsOf(manifest: Manifest): OperatorConnectionOptions {
  const [key, caFile] = [keyFilePathOf(manifest, "operator", "key"), caCertificatePath(manifest)]
  for (const file of [key, caFile]) if (file !== undefined && !existsSync(file)) throw missingKeyFailure(file)
  const servers = manifest.log.servers.map(natsServerUrlOf)
  return { servers, keyFile: key, ...(caFile !== undefined && { tls: { caFile } }) }
}
