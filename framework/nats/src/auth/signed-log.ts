import { MessageSigner, MessageVerifier } from "@lockstep/core"
import type { NatsKey } from "./key.ts"

/**
 * A log's unique id and, for a signed group, the public key of the authority that issues the group's
 * credentials.
 */
interface LogIdentity {
  readonly logId: string
  readonly authority?: string
}

/**
 * Encodes a log's identity as JetStream stream metadata. A log whose entries are signed stores its id under a
 * different key than the usual `log_id`. Older versions of Lockstep, which cannot verify signatures, then find
 * no id and refuse to open the log.
 */
export function logIdentityMetadata({ logId, authority }: LogIdentity): Readonly<Record<string, string>> {
  return authority === undefined ? { log_id: logId } : { [SIGNED_ID]: logId, [AUTHORITY]: authority }
}

/** Reads a log's identity from stream metadata. `logId` is empty if the metadata has no id. */
export function parseLogIdentity(metadata: Readonly<Record<string, string>> = {}): LogIdentity {
  const authority = metadata[AUTHORITY]
  return authority === undefined
    ? { logId: metadata["log_id"] ?? "" }
    : { logId: metadata[SIGNED_ID] ?? "", authority }
}

/** Returns the identity of one partition's log, given the group's log ids and authority. */
export function logIdentityOf(
  { logIds, authority }: { readonly logIds: ReadonlyArray<string>; readonly authority?: string },
  partition: number,
): LogIdentity {
  return { logId: logIds[partition] ?? "", ...(authority !== undefined && { authority }) }
}

/**
 * Checks that the group's signing authority issued `key` to `holder`, and throws a TypeError if it did not.
 * Replicas would ignore every message signed with such a key. If `holder` is `"caller"`, a key issued to any
 * caller passes. Does nothing if the group does not use signatures.
 */
export function checkSigningKey(
  key: NatsKey | undefined,
  { authority }: Pick<LogIdentity, "authority">,
  holder: string,
): void {
  if (authority === undefined) return
  const issued = key?.issued
  const isHolder = holder === "caller" ? issued?.holder.startsWith("caller-") : issued?.holder === holder
  if (issued?.authority === authority && isHolder === true) return
  const owner = issued?.authority === authority ? issued.holder : "a different authority"
  const found =
    issued === undefined
      ? "the login options include no key that can sign messages"
      : `the provided key belongs to ${owner}`
  throw new TypeError(
    `This group accepts only signed messages, but ${found}. Nothing was sent. Use the ${holder} key that \`lockstep keys\` created for this group.`,
  )
}

/** Returns a signer for the log, or undefined if the log is unsigned or the key has no credential. */
export function messageSignerForLog(
  key: NatsKey | undefined,
  { logId, authority }: LogIdentity,
): MessageSigner | undefined {
  return authority === undefined
    ? undefined
    : key?.issued && new MessageSigner(logId, key.secret, key.issued.credential)
}

/** Returns a signature verifier for the log, or undefined if the log is unsigned. */
export function signatureVerifierForLog({ logId, authority }: LogIdentity): MessageVerifier | undefined {
  return authority === undefined ? undefined : new MessageVerifier({ logId, authority })
}

const SIGNED_ID = "lockstep.signed_log_id"
const AUTHORITY = "lockstep.authority"
