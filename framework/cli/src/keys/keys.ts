import { existsSync } from "node:fs"
import { relative } from "node:path"
import { Failure } from "@lockstep/operator/text"
import { secretFileOf } from "../manifest/environment.ts"
import { managesServers } from "../manifest/existing-cluster.ts"
import type { KeyHolder, Manifest } from "../manifest/manifest.ts"
import { readManifest } from "../manifest/read.ts"
import { print, printStderr } from "../subcommand.ts"
import { AFTER_CA_STEP, type CaRotationStep, rotateCa } from "./ca-rotation.ts"
import { planCertificates } from "./certificates.ts"
import { writeKeyFiles } from "./files.ts"
import { planGatewayCertificate } from "./gateway-certificate.ts"
import { loginFilesOf } from "./login.ts"
import { canIssueKeys, planNkeyFiles } from "./nkeys.ts"
import {
  hasSurgeKey,
  isSurgeNameFree,
  listedHoldersOf,
  natsPermissionsOf,
  SURGE_HOLDER,
} from "./permissions.ts"
import { planTokenFiles, type TokenChanges, tokenStepsOf } from "./tokens.ts"
import { planRoutePassword } from "./route-login.ts"

/** Values of `--rotate` and `--retire`, as the user typed them. */
interface KeyChanges extends TokenChanges {
  readonly rotate?: string | undefined
  readonly retire?: string | undefined
}

/** Runs `lockstep keys` and prints the paths of the files written. */
export async function runKeysCommand({
  manifest: file,
  rotateCa: step,
  ...changes
}: KeyChanges & {
  readonly manifest: string
  readonly rotateCa?: CaRotationStep | undefined
}): Promise<void> {
  const manifest = readManifest(file)
  if (step !== undefined) return runCaStep(manifest, step, changes)
  const written = await generateMissingKeys(manifest, changes)
  for (const path of written) print(relative(".", path))
  if (written.length === 0) printStderr("All keys already exist. Nothing was changed.")
  const forServers = written.filter((path) => !/(\.token|\.hashes|[\\/]gateway(-ca)?\.\w+)$/.test(path))
  if (forServers.length > 0) for (const line of nextStepsOf(manifest, changes, forServers)) printStderr(line)
  if (forServers.length < written.length) for (const line of tokenStepsOf(changes, written)) printStderr(line)
  const needed = [...natsPermissionsOf(manifest).keys()].flatMap((holder) =>
    loginFilesOf(manifest, holder).slice(1),
  )
  const missing = needed.filter((path) => !existsSync(path)).map((path) => relative(".", path))
  if (missing.length > 0)
    printStderr(`Get these files from the cluster's administrator: ${missing.join(", ")}`)
  for (const name of manifest.secrets ?? [])
    if (!existsSync(secretFileOf(manifest, name)))
      printStderr(`Save the value of ${name} in ${relative(".", secretFileOf(manifest, name))}.`)
}

async function runCaStep(manifest: Manifest, step: CaRotationStep, others: KeyChanges): Promise<void> {
  if (Object.values(others).some((value) => value !== undefined))
    throw new Failure(
      "usage",
      "--rotate-ca goes with no other change. Nothing was changed.",
      "run one command for each",
    )
  const written = await rotateCa(manifest, step)
  for (const path of written) print(relative(".", path))
  if (written.length === 0) printStderr("This step was taken already. Nothing was changed.")
  printStderr(AFTER_CA_STEP[step])
}

function* nextStepsOf(
  manifest: Manifest,
  { rotate, retire }: KeyChanges,
  written: ReadonlyArray<string>,
): Generator<string> {
  const login = manifest.existingCluster?.login
  if (login !== undefined && login !== "key" && (rotate ?? retire) !== undefined)
    return yield `These keys only sign messages. To lock a holder out, the cluster's administrator must replace its login (${login}).`
  yield login === undefined
    ? "Next: run lockstep render, and install its files, which reloads any running servers (SIGHUP)."
    : "Next: give the output of lockstep permissions to the cluster's administrator, then run lockstep render."
  if (rotate !== undefined && !retire && written.some((file) => file.endsWith(".pub")))
    yield `Then distribute the new key. Once its holder has the new key, revoke the old key with: lockstep keys --retire ${rotate}`
}

/**
 * Generates missing keys and certificates, and returns the paths written. Any `Failure` is thrown before the
 * first write.
 */
export async function generateMissingKeys(
  manifest: Manifest,
  changes: KeyChanges = {},
): Promise<ReadonlyArray<string>> {
  const listed = listedHoldersOf(manifest)
  // An older project may keep its authority key elsewhere. It then goes without the optional surge key.
  const hasSurge = hasSurgeKey(manifest) || (isSurgeNameFree(manifest) && canIssueKeys(manifest, listed))
  const users = hasSurge ? [...listed, SURGE_HOLDER] : listed
  const isCertified = managesServers(manifest) && manifest.tls !== undefined
  const servers = isCertified ? manifest.log.servers.map(({ name }) => `server-${name}` as const) : []
  const [rotate, retire] = [
    resolveHolder(changes.rotate, [...users, ...servers]),
    resolveHolder(changes.retire, users),
  ]
  const files = [
    ...planNkeyFiles(manifest, users, { rotate, retire }),
    ...(isCertified ? await planCertificates(manifest, rotate) : []),
    ...planRoutePassword(manifest),
    ...planTokenFiles(manifest, changes),
    ...(await planGatewayCertificate(manifest)),
  ]
  writeKeyFiles(manifest, files)
  return files.map(({ path }) => path)
}

/** Resolves a name from the command line to a key holder. `shop` is short for `caller-shop`. */
function resolveHolder(name: string | undefined, holders: ReadonlyArray<KeyHolder>): KeyHolder | undefined {
  if (name === undefined) return undefined
  const exact = holders.find((holder) => holder === name)
  const found = exact ? [exact] : holders.filter((holder) => holder.slice(holder.indexOf("-") + 1) === name)
  if (found.length === 1) return found[0]
  throw new Failure(
    "usage",
    `${found.length === 0 ? "no key is" : "more than one key is"} named ${JSON.stringify(name)}. Nothing was changed.`,
    name === "ca" && found.length === 0
      ? "for the servers' CA: lockstep keys --rotate-ca trust"
      : `use one of ${(found.length === 0 ? holders : found).join(", ")}`,
  )
}
