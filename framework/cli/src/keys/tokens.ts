import { createToken, hashToken } from "@lockstep/gateway"
import { Failure } from "@lockstep/operator/text"
import type { Manifest } from "../manifest/manifest.ts"
import { type KeyFile, pathInKeysFolder, readKeyFile } from "./files.ts"

/** Values of `--rotate-token` and `--retire-token`, as the user typed them. */
export interface TokenChanges {
  readonly rotateToken?: string | undefined
  readonly retireToken?: string | undefined
}

/**
 * Yields the files that must be written so that every caller of the gateway has a token. A missing token is not
 * regenerated if its hash exists, because the token may have been moved to the caller.
 */
export function* planTokenFiles(manifest: Manifest, changes: TokenChanges): Generator<KeyFile> {
  const served = manifest.gateway?.callers ?? []
  const [rotate, retire] = [changes.rotateToken, changes.retireToken].map((name) =>
    resolveCaller(name, served),
  )
  for (const caller of served) {
    const [path, known] = [tokenPathOf(manifest, caller, "token"), tokenHashesOf(manifest, caller)]
    const stored = caller === rotate ? undefined : readKeyFile(path, hashOfTokenFile)
    // The list of hashes decides. A token file from an old backup must not revive a revoked token.
    let current = caller === rotate ? undefined : (known[0] ?? stored)
    if (stored !== undefined && stored !== current)
      throw new Failure(
        "refused",
        `${path} does not hold the newest token in ${tokenPathOf(manifest, caller, "hashes")}. Nothing was changed.`,
        `delete that token file, or issue a new token with lockstep keys --rotate-token ${caller}`,
      )
    if (current === undefined) {
      const token = createToken()
      current = hashToken(token)
      yield { path, text: `${token}\n` }
    }
    const wanted = [...new Set([current, ...(caller === retire ? [] : known)])].join("\n")
    if (wanted !== known.join("\n"))
      yield { path: tokenPathOf(manifest, caller, "hashes"), text: `${wanted}\n` }
  }
}

/** Returns the hashes of a caller's valid tokens, the newest first. */
export function tokenHashesOf(manifest: Manifest, caller: string): ReadonlyArray<string> {
  const found = readKeyFile(tokenPathOf(manifest, caller, "hashes"), (text) => {
    const lines = text.trim().split(/\s+/)
    if (lines.every((line) => /^[\da-f]{64}$/.test(line))) return lines
    throw new TypeError("expected one SHA-256 hash per line")
  })
  return found ?? []
}

export function tokenPathOf(manifest: Manifest, caller: string, kind: "token" | "hashes"): string {
  return pathInKeysFolder(manifest, `caller-${caller}.${kind}`)
}

/** Yields the instructions to print after `lockstep keys` has changed the gateway's files. */
export function* tokenStepsOf(
  { rotateToken, retireToken }: TokenChanges,
  written: ReadonlyArray<string>,
): Generator<string> {
  yield "A gateway learns of this change when it restarts: run lockstep render and install its files, or restart lockstep gateway."
  if (written.some((path) => path.endsWith(".token"))) yield "Give each new .token file to its caller."
  if (rotateToken !== undefined && retireToken !== rotateToken)
    yield `Once the caller has the new token, revoke the old one with: lockstep keys --retire-token ${rotateToken}`
}

function hashOfTokenFile(text: string): string {
  if (/^[\w-]{32,}$/.test(text.trim())) return hashToken(text)
  throw new TypeError("expected one token of at least 32 letters and digits")
}

/** Resolves a name from the command line. `caller-shop` also means `shop`. */
function resolveCaller(name: string | undefined, served: ReadonlyArray<string>): string | undefined {
  if (name === undefined) return undefined
  const found = served.find((one) => one === name) ?? served.find((one) => `caller-${one}` === name)
  if (found !== undefined) return found
  throw new Failure(
    "usage",
    `the gateway serves no caller named ${JSON.stringify(name)}. Nothing was changed.`,
    served.length === 0
      ? "add a gateway to the manifest (docs/operating/gateway.md)"
      : `use one of ${served.join(", ")}`,
  )
}
