import { relative } from "node:path"
import { Failure } from "../failure.ts"
import type { Holder, Manifest } from "../manifest/manifest.ts"
import { readManifest } from "../manifest/read.ts"
import { print, tell } from "../verb.ts"
import { planCertificates } from "./certificates.ts"
import { writeKeyFiles } from "./files.ts"
import { planNkeys } from "./nkeys.ts"
import { permissionsOf } from "./permissions.ts"

/** Names, as they were typed. */
interface Changes {
  readonly rotate?: string | undefined
  readonly retire?: string | undefined
}

/** Prints the files that it writes. */
export async function keys({ manifest, ...changes }: Changes & { readonly manifest: string }): Promise<void> {
  const written = await makeKeys(readManifest(manifest), changes)
  for (const file of written) print(relative(".", file))
  if (written.length === 0) return tell("All keys are there. Nothing was changed.")
  tell("Next: lockstep render, and reload the servers that run (SIGHUP).")
  if (changes.rotate !== undefined && !changes.retire && written.some((file) => file.endsWith(".pub")))
    tell(`Then hand out the new key, and: lockstep keys --retire ${changes.rotate}`)
}

/** Yields the files that it wrote. Throws a Failure before it writes any. */
export async function makeKeys(manifest: Manifest, changes: Changes = {}): Promise<ReadonlyArray<string>> {
  const users = [...permissionsOf(manifest).keys()]
  const servers = manifest.tls ? manifest.log.servers.map(({ name }) => `server-${name}` as const) : []
  const [rotate, retire] = [named(changes.rotate, [...users, ...servers]), named(changes.retire, users)]
  const files = [
    ...planNkeys(manifest, users, { rotate, retire }),
    ...(await planCertificates(manifest, rotate)),
  ]
  writeKeyFiles(manifest, files)
  return files.map(({ path }) => path)
}

/** `shop` is short for `caller-shop`. */
function named(name: string | undefined, holders: ReadonlyArray<Holder>): Holder | undefined {
  if (name === undefined) return undefined
  const exact = holders.find((holder) => holder === name)
  const found = exact ? [exact] : holders.filter((holder) => holder.slice(holder.indexOf("-") + 1) === name)
  if (found.length === 1) return found[0]
  throw new Failure(
    "usage",
    `${found.length === 0 ? "no key has" : "several keys have"} that name. Nothing was changed.`,
    `name one of ${(found.length === 0 ? holders : found).join(", ")}`,
  )
}
