import { existsSync } from "node:fs"
import { type Key, makeKey, parseKey } from "@lockstep/nats"
import { Failure } from "../failure.ts"
import { type Holder, keyFile, type Manifest } from "../manifest/manifest.ts"
import { inKeys, type KeyFile, readKeyFile } from "./files.ts"

/** What is to be written, so that each holder has a key. A secret that was taken to its machine is not missed: its public half stays. */
export function* planNkeys(
  manifest: Manifest,
  holders: ReadonlyArray<Holder>,
  { rotate, retire }: Readonly<Record<"rotate" | "retire", Holder | undefined>>,
): Generator<KeyFile> {
  let authority: Key | undefined
  for (const holder of holders) {
    const path = keyFile(manifest, holder, "key")
    const known = publicKeysOf(manifest, holder)
    let current = holder === rotate ? undefined : (readKeyFile(path, parseKey)?.nkey ?? known[0])
    if (current === undefined) {
      authority ??= yield* planAuthority(manifest, holders)
      const text = makeKey({ by: authority, holder })
      current = parseKey(text).nkey
      yield { path, text }
    }
    const wanted = [...new Set([current, ...(holder === retire ? [] : known)])].join("\n")
    if (wanted !== known.join("\n")) yield { path: keyFile(manifest, holder, "pub"), text: `${wanted}\n` }
  }
}

/** The current one first, then those that are not yet retired. */
export function publicKeysOf(manifest: Manifest, holder: Holder): ReadonlyArray<string> {
  const found = readKeyFile(keyFile(manifest, holder, "pub"), (text) => {
    const lines = text.trim().split(/\s+/)
    if (lines.every((line) => /^U[A-Z2-7]{55}$/.test(line))) return lines
    throw new TypeError("it must hold public nkeys, one in each line")
  })
  return found ?? []
}

/** A group trusts one authority for good, so there is never a second one. */
function* planAuthority(manifest: Manifest, holders: ReadonlyArray<Holder>): Generator<KeyFile, Key> {
  const path = inKeys(manifest, "authority.key")
  const found = readKeyFile(path, parseKey)
  if (found !== undefined) return found
  const files = holders.flatMap((one) => [keyFile(manifest, one, "key"), keyFile(manifest, one, "pub")])
  if (files.some((file) => existsSync(file)))
    throw new Failure(
      "refused",
      `there is no ${path}, which issued the other keys and must issue new ones. Nothing was changed.`,
      "put it back, and run the same command again",
    )
  const text = makeKey()
  yield { path, text }
  return parseKey(text)
}
