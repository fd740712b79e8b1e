import { readFileSync } from "node:fs"
import { resolve } from "node:path"
import { errorMessageOf } from "@lockstep/operator/text"
import { decodeTextFile } from "@lockstep/replica-service/text"
import type { Manifest } from "../manifest/manifest.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"
import { type Account, AccountSchema } from "./account.ts"

/**
 * Reads the accounts of the other projects that use this manifest's servers. Each project has an account of
 * its own, so projects share no subjects, inboxes or streams. Throws a `Failure` that lists every unusable
 * file, and every name or key that is already `taken`.
 */
export function readGuestAccounts(
  { folder, guests, placeOf }: Manifest,
  taken: { readonly accounts: ReadonlyArray<string>; readonly nkeys: ReadonlyArray<string> },
): ReadonlyArray<Account> {
  const [names, nkeys] = [new Set(taken.accounts.map((name) => name.toLowerCase())), new Set(taken.nkeys)]
  const mistakes: Array<string> = []
  const accounts = guests.flatMap((file, index) => {
    const refuse = (problem: string): [] => {
      mistakes.push(`${placeOf("guests", index)}: ${file} ${problem}`)
      return []
    }
    const guest = readAccount(resolve(folder, file))
    if (typeof guest === "string") return refuse(guest)
    const keys = guest.users.flatMap((user) => user.nkeys)
    if (guest.login !== "key") return refuse(`logs in with ${guest.login}, but a guest must log in with keys`)
    if (names.has(guest.account.toLowerCase()))
      return refuse(
        `names the account ${guest.account}, which is taken: set existingCluster.account in that project`,
      )
    if (keys.some((key) => nkeys.has(key)))
      return refuse("shares keys with another project: each project needs a keys folder of its own")
    names.add(guest.account.toLowerCase())
    for (const key of keys) nkeys.add(key)
    return [guest]
  })
  throwIfManifestErrors(mistakes)
  return accounts
}

/** Returns the account in a file, or what is wrong with the file. */
function readAccount(path: string): Account | string {
  let bytes: Buffer
  try {
    bytes = readFileSync(path)
  } catch (cause) {
    return `cannot be read: ${errorMessageOf(cause)}`
  }
  try {
    return AccountSchema.parse(JSON.parse(decodeTextFile(bytes) ?? ""))
  } catch {
    return "is not the output of `lockstep permissions --format json`, or comes from a newer version of Lockstep"
  }
}
