import { errorMessageOf } from "@lockstep/operator/text"
import { publicKeysOf } from "../keys/nkeys.ts"
import { natsPermissionsOf } from "../keys/permissions.ts"
import { managesServers } from "../manifest/existing-cluster.ts"
import type { Manifest } from "../manifest/manifest.ts"
import type { DoctorObservation } from "./finding.ts"
import { RELOAD_REMEDY, type ServerReport } from "./servers.ts"

/** Compares the keys that each server accepts with the project's public keys. */
export function* checkAcceptedKeys(
  manifest: Manifest,
  servers: ReadonlyArray<ServerReport>,
): Generator<DoctorObservation> {
  if (!managesServers(manifest))
    return yield { unexamined: "the cluster's administrator decides which logins work" }
  let valid: ReadonlyMap<string, ReadonlyArray<string>>
  try {
    valid = new Map([...natsPermissionsOf(manifest).keys()].map((one) => [one, publicKeysOf(manifest, one)]))
  } catch (cause) {
    return yield { unexamined: errorMessageOf(cause) }
  }
  for (const [holder, nkeys] of valid)
    if (nkeys.length === 0) yield { unexamined: `the file ${holder}.pub is missing` }
  for (const { name, keys } of servers) {
    if (keys === undefined) {
      yield { unexamined: `the configuration of server ${name} does not list its keys; ${RELOAD_REMEDY}` }
      continue
    }
    for (const { holder, prefix } of keys) {
      const nkeys = valid.get(holder)
      if (nkeys !== undefined && (nkeys.length === 0 || nkeys.some((nkey) => nkey.startsWith(prefix))))
        continue
      const what = nkeys
        ? `a retired key of ${holder}`
        : `the key of ${holder}, which the manifest does not list`
      yield { found: `server ${name} still accepts ${what}`, remedy: RELOAD_REMEDY }
    }
    for (const [holder, [current]] of valid)
      if (current !== undefined && !keys.some(({ prefix }) => current.startsWith(prefix)))
        yield { found: `server ${name} does not accept the current key of ${holder}`, remedy: RELOAD_REMEDY }
  }
}
