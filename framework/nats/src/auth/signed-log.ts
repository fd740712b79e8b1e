import { Signer, Verifier } from "@lockstep/core"
import type { Key } from "./key.ts"

/** Which log it is, and, where its group is signed, the public key that issues credentials for it. */
export interface LogIdentity {
  readonly logId: string
  readonly authority?: string
}

/** A signed log has no `log_id`: releases that check no signatures refuse a log without one. */
export function identityMetadata({ logId, authority }: LogIdentity): Readonly<Record<string, string>> {
  return authority === undefined ? { log_id: logId } : { [SIGNED_ID]: logId, [AUTHORITY]: authority }
}

/** The id is empty where there is none. */
export function logIdentityIn(metadata: Readonly<Record<string, string>> = {}): LogIdentity {
  const authority = metadata[AUTHORITY]
  return authority === undefined
    ? { logId: metadata["log_id"] ?? "" }
    : { logId: metadata[SIGNED_ID] ?? "", authority }
}

/** Of one partition of a group. */
export function logIdentityOf(
  { logIds, authority }: { readonly logIds: ReadonlyArray<string>; readonly authority?: string },
  partition: number,
): LogIdentity {
  return { logId: logIds[partition] ?? "", ...(authority !== undefined && { authority }) }
}

/** Throws TypeError where replicas would pass over all that this key signs. `"caller"`: any of them. */
export function checkKey(
  key: Key | undefined,
  { authority }: Pick<LogIdentity, "authority">,
  holder: string,
): void {
  if (authority === undefined) return
  const issued = key?.issued
  const isHolder = holder === "caller" ? issued?.holder.startsWith("caller-") : issued?.holder === holder
  if (issued?.authority === authority && isHolder === true) return
  const owner = issued?.authority === authority ? issued.holder : "another authority"
  const found = issued === undefined ? "no key with a credential was given" : `the key is of ${owner}`
  throw new TypeError(
    `the group is signed, and ${found}. Nothing was sent. Give the ${holder} key that \`lockstep keys\` made for this group.`,
  )
}

/** Undefined where the log is not signed, or the key cannot sign. */
export function signerOf(key: Key | undefined, { logId, authority }: LogIdentity): Signer | undefined {
  return authority === undefined
    ? undefined
    : key?.issued && new Signer(logId, key.secret, key.issued.credential)
}

/** Undefined where the log is not signed. */
export function verifierOf({ logId, authority }: LogIdentity): Verifier | undefined {
  return authority === undefined ? undefined : new Verifier({ logId, authority })
}

const SIGNED_ID = "lockstep.signed_log_id"
const AUTHORITY = "lockstep.authority"
