import { deriveKeyFileText, parseKey } from "@lockstep/nats"
import { keyFilePathOf, type Manifest } from "../manifest/manifest.ts"
import { readKeyFile } from "./files.ts"

// Only a user of the system account may remove a server, and one key cannot belong to two accounts. That
// user's key is derived from the operator's, so it has no file, and is rotated with the operator's.

/** The only subjects to which the system user may publish. */
export const SERVER_API = { evacuate: "$JS.API.SERVER.EVACUATE", remove: "$JS.API.SERVER.REMOVE" }

/** Returns the users of the system account: none, if the operator's secret key is not on this machine. */
export function systemUsersOf(manifest: Manifest): ReadonlyArray<object> {
  const key = systemKeyOf(manifest)
  const permissions = { publish: { allow: Object.values(SERVER_API) }, subscribe: { allow: ["_INBOX.>"] } }
  return key === undefined ? [] : [{ nkey: parseKey(key).nkey, permissions }]
}

export function systemKeyOf(manifest: Manifest): string | undefined {
  return readKeyFile(keyFilePathOf(manifest, "operator", "key"), (text) =>
    deriveKeyFileText(parseKey(text), "system"),
  )
}
