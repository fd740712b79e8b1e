// Installs a nats-server binary without root and without modifying the system. This is plain JavaScript with
// no workspace imports, so a fresh clone can run it before anything is built.
import { mkdir, mkdtemp, readdir, rename, rm, stat } from "node:fs/promises"
import { homedir } from "node:os"
import { isAbsolute, join } from "node:path"
import { describeError, logProgress } from "./command.mjs"
import {
  chosenServerPath,
  readVersionOutput,
  findBinaryProblem,
  findVersionProblem,
  parseServerVersion,
  serverFileName,
} from "./server-version.mjs"
import { SERVER_VERSION_MIN } from "../connection/supported-version.mjs"
import { SERVER_SOURCES } from "./server-sources.mjs"

/** @import { ServerSource } from "./server-sources.mjs" */

/**
 * Options for installing nats-server.
 *
 * @typedef {object} InstallOptions
 * @property {string} cache Cache directory. The binary is stored in its folder `nats-server`.
 */

/** A work directory older than this was left behind by a killed process. */
const ABANDONED_MS = 3_600_000

/**
 * The path of a supported nats-server binary, or why none is available and how to install one.
 *
 * @typedef {{ readonly _tag: "Found", readonly file: string } | { readonly _tag: "Missing", readonly detail:
 * string }} Obtained
 */

/** @type {Map<string, Promise<Obtained>>} */
const inFlight = new Map()

/**
 * Finds or installs a supported nats-server binary. If `NATS_SERVER` is set, only that path is considered.
 * Otherwise uses the cache, filling it from the first of {@link SERVER_SOURCES} that works. Logs progress to
 * stderr. Concurrent calls share one attempt; concurrent processes each make their own and install the result
 * with an atomic rename.
 *
 * @param {InstallOptions} wanted
 * @returns {Promise<Obtained>}
 */
export function obtainServerBinary(wanted) {
  const known = inFlight.get(wanted.cache)
  if (known !== undefined) return known
  const obtained = obtain(wanted).finally(() => inFlight.delete(wanted.cache))
  inFlight.set(wanted.cache, obtained)
  return obtained
}

/**
 * Returns the directory for Lockstep's downloads: `LOCKSTEP_CACHE_DIR`, or the platform's user cache
 * directory.
 */
export function userCacheDir() {
  const { LOCKSTEP_CACHE_DIR: own, XDG_CACHE_HOME: xdg, LOCALAPPDATA: local } = process.env
  if (own) return own
  if (process.platform === "darwin") return join(homedir(), "Library/Caches/lockstep")
  if (process.platform === "win32") return join(local || join(homedir(), "AppData/Local"), "lockstep")
  return join(xdg && isAbsolute(xdg) ? xdg : join(homedir(), ".cache"), "lockstep")
}

/**
 * Makes one attempt to find or install the binary.
 *
 * @param {InstallOptions} wanted
 * @returns {Promise<Obtained>}
 */
async function obtain(wanted) {
  const dir = join(wanted.cache, "nats-server")
  const target = join(dir, serverFileName())
  const own = chosenServerPath()
  if (own) {
    const problem = await findBinaryProblem(own)
    if (problem === undefined) return { _tag: "Found", file: own }
    return {
      _tag: "Missing",
      detail:
        `NATS_SERVER is set to ${process.env["NATS_SERVER"]}, but ${problem}.\n` +
        `Set it to the path of nats-server ${SERVER_VERSION_MIN} or newer, or unset it to install one into ${dir} automatically.`,
    }
  }
  if ((await findBinaryProblem(target)) === undefined) return { _tag: "Found", file: target }
  let work
  try {
    await mkdir(dir, { recursive: true })
    await removeAbandoned(dir)
    work = await mkdtemp(join(dir, "work-"))
  } catch (cause) {
    const detail = `nats-server ${SERVER_VERSION_MIN} or newer was not found, and the cache directory is not writable: ${describeError(cause)}.\nSet LOCKSTEP_CACHE_DIR to a writable directory.`
    return { _tag: "Missing", detail }
  }
  try {
    return await installFromFirstSource(SERVER_SOURCES, { work, target })
  } finally {
    await rm(work, { recursive: true, force: true, maxRetries: 10 })
  }
}

/**
 * Tries each source in order, and moves the first supported binary to `target`.
 *
 * @param {ReadonlyArray<ServerSource>} sources
 * @param {{ work: string, target: string }} places
 * @returns {Promise<Obtained>}
 */
async function installFromFirstSource(sources, { work, target }) {
  const reasons = []
  for (const { name, about, hindrance, get } of sources) {
    const skipReason = hindrance?.()
    if (skipReason !== undefined) {
      reasons.push(`${name}: ${skipReason}`)
      continue
    }
    if (about !== undefined) logProgress(`trying ${name} (${about}) …`)
    const startedMs = performance.now()
    try {
      const file = await get(await mkdtemp(join(work, "way-")))
      const versionOutput = await readVersionOutput(file)
      const problem = findVersionProblem(versionOutput)
      if (problem !== undefined) throw new Error(`the installed binary is unusable: ${problem}`)
      // A rename within one file system is atomic, so other processes never see a partial binary.
      await rename(file, target).catch(async (cause) => {
        // Windows cannot replace a binary that another process has installed and started meanwhile.
        if ((await findBinaryProblem(target)) !== undefined) throw cause
      })
      logProgress(
        `installed ${parseServerVersion(versionOutput)} from ${name} in ${((performance.now() - startedMs) / 1000).toFixed(1)} s: ${target}`,
      )
      return { _tag: "Found", file: target }
    } catch (cause) {
      reasons.push(`${name}: ${describeError(cause)}`)
      if (about !== undefined) logProgress(`${name} failed`)
    }
  }
  const detail =
    `Could not find or install nats-server ${SERVER_VERSION_MIN} or newer. Tried:\n` +
    reasons.map((line) => `  - ${line.replaceAll("\n", "\n    ")}\n`).join("") +
    `Do one of the following, then try again:\n` +
    `  - put nats-server ${SERVER_VERSION_MIN} or newer on PATH (brew install nats-server, or download a release of nats-io/nats-server)\n` +
    `  - set NATS_SERVER=/path/to/nats-server to use a binary that is not on PATH\n` +
    `  - if Debian has that version, install apt, dpkg and debian-archive-keyring (set DEBIAN_MIRROR to use another mirror)\n` +
    `  - allow access to the GitHub releases of nats-io/nats-server, or set LOCKSTEP_NATS_RELEASES to a mirror\n` +
    `  - put Go 1.27 or newer on PATH, with access to a Go module proxy`
  return { _tag: "Missing", detail }
}

/** @param {string} dir */
async function removeAbandoned(dir) {
  for (const name of await readdir(dir)) {
    if (!name.startsWith("work-")) continue
    const folder = join(dir, name)
    const found = await stat(folder).catch(() => undefined) // its owner may have just removed it
    if (found !== undefined && Date.now() - found.mtimeMs > ABANDONED_MS)
      await rm(folder, { recursive: true, force: true })
  }
}
