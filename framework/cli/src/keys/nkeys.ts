import { existsSync } from "node:fs"
import { type NatsKey, generateKeyFileText, parseKey } from "@lockstep/nats"
import { Failure } from "@lockstep/operator/text"
import { type KeyHolder, keyFilePathOf, type Manifest } from "../manifest/manifest.ts"
import { pathInKeysFolder, type KeyFile, readKeyFile } from "./files.ts"

/**
 * Yields the key files that must be written so that every holder (operator, replica or caller) has an nkey, a
 * NATS authentication key. A missing secret key is not regenerated if its `.pub` file exists, because the
 * secret may have been moved to the holder's host.
 */
export function* planNkeyFiles(
  manifest: Manifest,
  holders: ReadonlyArray<KeyHolder>,
  { rotate, retire }: Readonly<Record<"rotate" | "retire", KeyHolder | undefined>>,
): Generator<KeyFile> {
  let authority: NatsKey | undefined
  for (const holder of holders) {
    const path = keyFilePathOf(manifest, holder, "key")
    const known = publicKeysOf(manifest, holder)
    let current =
      holder === rotate ? undefined : (readKeyFile(path, (text) => nkeyOf(holder, text)) ?? known[0])
    if (current === undefined) {
      authority ??= yield* planAuthority(manifest, holders)
      const text = generateKeyFileText({ by: authority, holder })
      current = parseKey(text).nkey
      yield { path, text }
    }
    const wanted = [...new Set([current, ...(holder === retire ? [] : known)])].join("\n")
    if (wanted !== known.join("\n"))
      yield { path: keyFilePathOf(manifest, holder, "pub"), text: `${wanted}\n` }
  }
}

/** Returns a key file's public key. Another holder's key must not get this holder's permissions. */
function nkeyOf(holder: KeyHolder, text: string): string {
  const { nkey, issued } = parseKey(text)
  if (issued !== undefined && issued.holder !== holder)
    throw new TypeError(`it holds the key of ${issued.holder}`)
  return nkey
}

/**
 * Returns the public keys of one operator, replica or caller. The current key comes first, followed by older
 * keys that remain valid until they are retired.
 */
export function publicKeysOf(manifest: Manifest, holder: KeyHolder): ReadonlyArray<string> {
  const found = readKeyFile(keyFilePathOf(manifest, holder, "pub"), (text) => {
    const lines = text.trim().split(/\s+/)
    if (lines.every((line) => /^U[A-Z2-7]{55}$/.test(line))) return lines
    throw new TypeError("expected one public nkey per line")
  })
  return found ?? []
}

/** Whether the authority key is present, or may be generated because no holder has a key yet. */
export function canIssueKeys(manifest: Manifest, holders: ReadonlyArray<KeyHolder>): boolean {
  const files = holders.flatMap((one) => [
    keyFilePathOf(manifest, one, "key"),
    keyFilePathOf(manifest, one, "pub"),
  ])
  return existsSync(pathInKeysFolder(manifest, "authority.key")) || !files.some((file) => existsSync(file))
}

/**
 * Returns the group's authority key, which signs the credentials of all other keys. If the authority key's
 * file is missing, generates a new key and yields the file to write. A group can never change its authority
 * key. This function therefore throws a `Failure` if the file is missing but other key files already exist.
 */
function* planAuthority(manifest: Manifest, holders: ReadonlyArray<KeyHolder>): Generator<KeyFile, NatsKey> {
  const path = pathInKeysFolder(manifest, "authority.key")
  const found = readKeyFile(path, parseKey)
  if (found !== undefined) return found
  if (!canIssueKeys(manifest, holders))
    throw new Failure(
      "refused",
      `${path} does not exist. New keys cannot be issued without the signing key in that file, which also signed the existing keys. Nothing was changed.`,
      "restore that file, then run the same command again",
    )
  const text = generateKeyFileText()
  yield { path, text }
  return parseKey(text)
}
