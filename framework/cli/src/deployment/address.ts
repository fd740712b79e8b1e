import { existsSync } from "node:fs"
import { relative } from "node:path"
import { Failure } from "@lockstep/operator/text"
import type { ConnectOptions } from "@lockstep/runtime"
import { printStderr } from "../subcommand.ts"
import { findRunningDevs, hasDevState, type RunningDev } from "./running-dev.ts"
import { connectionOptionsOf } from "../keys/operator.ts"
import { keyFilePathOf, type KeyHolder, type Manifest } from "../manifest/manifest.ts"
import { readManifest } from "../manifest/read.ts"

/** The values of `addressFlags` and `callerFlag`. */
export interface AddressFlags {
  readonly manifest: string | undefined
  readonly servers: string | undefined
  readonly group?: string | undefined
  readonly keyFile?: string | undefined
  readonly caFile?: string | undefined
  readonly caller?: string | undefined
}

/** A running project, and the login for it. */
export interface Address {
  readonly options: ConnectOptions & { readonly group: string }
  /** Present if the address comes from a manifest. */
  readonly manifest?: Manifest
  /** Present if the address is that of a `lockstep dev` in the current project. */
  readonly dev?: RunningDev
  /** Describes the project, unless a flag has named it or the user has been told. */
  readonly choice?: string
}

export const DEFAULT_MANIFEST = "lockstep.yaml"

/**
 * Returns the project that the flags select: `--servers`, `--manifest`, a `lockstep dev` that runs in the current
 * project, or `lockstep.yaml`, in this order. `role` is the key to use from a manifest if `--caller` names none.
 * A command that changes data with the operator's key passes `"writer"`. Throws a `Failure`.
 */
export function resolveAddress(flags: AddressFlags, role: "operator" | "writer" | "caller"): Address {
  const { servers, keyFile, caFile, caller } = flags
  checkFlags(flags)
  const named = caller === undefined ? {} : { callerName: caller }
  if (servers !== undefined) {
    const dev = findRunningDevs().find((one) => one.servers === servers)
    const options = {
      servers: servers.split(",").map((url) => url.trim()),
      group: flags.group ?? dev?.group ?? "main",
      ...(keyFile !== undefined && { keyFile }),
      ...(caFile !== undefined && { tls: { caFile } }),
      ...named,
    }
    return { options, ...(dev && { dev }) }
  }
  const dev = flags.manifest === undefined ? findOnlyDev() : undefined
  if (dev !== undefined) {
    const address = { options: { servers: dev.servers, group: dev.group ?? "main", ...named }, dev }
    const choice = `lockstep dev at ${dev.servers}`
    if (!hasDeployment()) return { ...address, choice }
    // Even a command that only reads would mislead somebody who means the deployment.
    printStderr(`Using ${choice}. For the deployment, add --manifest ${DEFAULT_MANIFEST}`)
    return address
  }
  if (flags.manifest === undefined && !existsSync(DEFAULT_MANIFEST))
    throw new Failure(
      "usage",
      `no lockstep dev runs in this project, and there is no ${DEFAULT_MANIFEST}.`,
      "start lockstep dev, or pass --manifest or --servers",
    )
  const isCaller = caller !== undefined || role === "caller"
  // A command that was meant for a stopped `lockstep dev` must not reach a deployment, so it has to name it.
  if (flags.manifest === undefined && (isCaller || (role === "writer" && hasDevState())))
    fail(
      "no lockstep dev runs in this project. Nothing was sent.",
      `start lockstep dev, or pass --manifest ${DEFAULT_MANIFEST} to reach the deployed project`,
    )
  const manifest = readManifest(flags.manifest ?? DEFAULT_MANIFEST)
  const holder = isCaller ? callerOf(manifest, flags) : "operator"
  return {
    options: { ...connectionOptionsOf(manifest, holder), group: manifest.group },
    manifest,
    ...(flags.manifest === undefined && {
      choice: `the deployment ${manifest.group} in ${DEFAULT_MANIFEST}`,
    }),
  }
}

/** Says on stderr which project `resolveAddress` has chosen. Every command calls this before it changes data. */
export function announceTarget({ choice }: Address): void {
  if (choice !== undefined) printStderr(`Using ${choice}.`)
}

/** For a command that works only on a deployment: says so if a `lockstep dev` runs in the project. */
export function announceDeployment(manifestFile: string): void {
  if (manifestFile === DEFAULT_MANIFEST && findRunningDevs().length > 0)
    printStderr(`Using the deployment in ${manifestFile}, and not the running lockstep dev.`)
}

/** Returns the manifest of a command that changes a deployment's data, and never that of `lockstep dev`. Throws a `Failure`. */
export function manifestToChange(named: string | undefined): string {
  if (named === undefined && hasDevState())
    fail(
      "this command changes a deployment, but lockstep dev has run in this project. Nothing was sent.",
      `pass --manifest ${DEFAULT_MANIFEST} to reach the deployed project`,
    )
  return named ?? DEFAULT_MANIFEST
}

function checkFlags({ manifest, servers, group, keyFile, caFile, caller }: AddressFlags): void {
  if (manifest !== undefined && servers !== undefined)
    fail("--manifest and --servers both say where to connect.", "pass only one of them")
  if (servers === undefined && (group ?? keyFile ?? caFile) !== undefined)
    fail("--group, --key-file and --ca-file apply only to --servers.", "add --servers, or leave them out")
  if (group !== undefined && !/^[\w-]{1,64}$/.test(group))
    fail(`${JSON.stringify(group)} is not a group name.`, 'use 1 to 64 letters, digits, "-" or "_"')
  if (caller !== undefined && !/^[\w-]{1,32}$/.test(caller))
    fail(`${JSON.stringify(caller)} is not a caller's name.`, 'use 1 to 32 letters, digits, "-" or "_"')
  const missing = [keyFile, caFile].find((file) => file !== undefined && !existsSync(file))
  if (missing !== undefined)
    fail(`${missing} does not exist.`, "pass the path of a file that lockstep keys made")
}

function fail(problem: string, next: string): never {
  throw new Failure("usage", problem, next)
}

function findOnlyDev(): RunningDev | undefined {
  const devs = findRunningDevs()
  if (devs.length <= 1) return devs[0]
  throw new Failure(
    "usage",
    "lockstep dev runs more than once in this project.",
    `choose one: ${devs.map(({ servers, file }) => `--servers ${servers} for ${relative(".", file)}`).join(", or ")}`,
  )
}

function hasDeployment(): boolean {
  try {
    return existsSync(keyFilePathOf(readManifest(DEFAULT_MANIFEST), "operator", "key"))
  } catch {
    return false // lockstep dev needs no valid manifest
  }
}

function callerOf({ callers, placeOf }: Manifest, { caller }: AddressFlags): KeyHolder {
  const name = caller ?? (callers.length === 1 ? callers[0] : undefined)
  if (name !== undefined && callers.includes(name)) return `caller-${name}`
  const problem = name === undefined ? "this command needs the key of a caller" : `there is no caller ${name}`
  throw new Failure(
    "usage",
    `${placeOf("callers")}: ${problem}.`,
    callers.length === 0
      ? "add a name to callers in the manifest, then run lockstep keys"
      : `pass --caller with one of ${callers.join(", ")}`,
  )
}
