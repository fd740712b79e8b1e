import { deriveKeyFileText, parseKey } from "@lockstep/nats"
import { keyFilePathOf, type Manifest } from "../manifest/manifest.ts"
import { OWN_ACCOUNT } from "./account.ts"
import { readKeyFile } from "./files.ts"

// Only a user of the system account may remove a server or move a log, and one key cannot belong to two accounts. That
// user's key is derived from the operator's, so it has no file, and is rotated with the operator's.

/** The subjects that empty a server and remove it. */
export const SERVER_API = { evacuate: "$JS.API.SERVER.EVACUATE", remove: "$JS.API.SERVER.REMOVE" }
/** Followed by a stream's name, the subject that moves one of its copies. */
export const MOVE_API = `$JS.API.ACCOUNT.STREAM.MOVE.${OWN_ACCOUNT}`

/** Returns the users of the system account: none, if the operator's secret key is not on this machine. */
export function systemUsersOf(manifest: Manifest): ReadonlyArray<object> {
  const key = systemKeyOf(manifest)
  const permissions = {
    publish: { allow: [...Object.values(SERVER_API), `${MOVE_API}.*`] },
    subscribe: { allow: ["_INBOX.>"] },
  }
  return key === undefined ? [] : [{ nkey: parseKey(key).nkey, permissions }]
}

export function systemKeyOf(manifest: Manifest): string | undefined {
  return readKeyFile(keyFilePathOf(manifest, "operator", "key"), (text) =>
    deriveKeyFileText(parseKey(text), "system"),
  )
}
