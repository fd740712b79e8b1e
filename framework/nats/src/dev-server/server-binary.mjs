// Gets a nats-server without root and without changing the system. Plain JavaScript that imports nothing of ours: a clone
// runs it with Node 20 before anything is built.
import { mkdir, mkdtemp, readdir, rename, rm, stat } from "node:fs/promises"
import { homedir } from "node:os"
import { isAbsolute, join } from "node:path"
import { reason, say } from "./command.mjs"
import { answerOf, fault, faultIn, SERVER_VERSION_MIN, versionIn } from "./server-version.mjs"
import { WAYS } from "./server-ways.mjs"

/** @import { Wanted, Way } from "./server-ways.mjs" */

/** A working folder that is older was left by a process that was killed, milliseconds. */
const ABANDONED_MS = 3_600_000

/**
 * @typedef {{ readonly _tag: "Found", readonly file: string } | { readonly _tag: "Missing", readonly detail: string }} Obtained
 *   The path of one that is new enough; or why there is none, and how to get one.
 */

/** @type {Map<string, Promise<Obtained>>} */
const underWay = new Map()

/**
 * The path of a nats-server that is new enough: `NATS_SERVER` (trusted or refused, never passed over), the cache, or the first of
 * {@link WAYS} that gives one, which is then in the cache. Says on stderr what it does. Calls at the same time share one attempt; processes
 * at the same time each make their own, and put what they got in place with one rename.
 *
 * @param {Wanted} wanted
 * @returns {Promise<Obtained>}
 */
export function obtainServer(wanted) {
  const known = underWay.get(wanted.cache)
  if (known !== undefined) return known
  const obtained = obtain(wanted).finally(() => underWay.delete(wanted.cache))
  underWay.set(wanted.cache, obtained)
  return obtained
}

/** Where a user's machine keeps what Lockstep fetched: `LOCKSTEP_CACHE_DIR`, or the place that the system has for it. */
export function userCache() {
  const { LOCKSTEP_CACHE_DIR: own, XDG_CACHE_HOME: xdg } = process.env
  if (own) return own
  if (process.platform === "darwin") return join(homedir(), "Library/Caches/lockstep")
  return join(xdg && isAbsolute(xdg) ? xdg : join(homedir(), ".cache"), "lockstep")
}

/**
 * @param {Wanted} wanted
 * @returns {Promise<Obtained>}
 */
async function obtain(wanted) {
  const dir = join(wanted.cache, "nats-server")
  const target = join(dir, "nats-server")
  const own = process.env["NATS_SERVER"]
  if (own) {
    const wrong = await fault(own)
    if (wrong === undefined) return { _tag: "Found", file: own }
    return {
      _tag: "Missing",
      detail:
        `NATS_SERVER is set to ${own}, but ${wrong}.\n` +
        `Point it at nats-server ${SERVER_VERSION_MIN} or newer, or unset it to have one installed into ${dir}.`,
    }
  }
  if ((await fault(target)) === undefined) return { _tag: "Found", file: target }
  let work
  try {
    await mkdir(dir, { recursive: true })
    await removeAbandoned(dir)
    work = await mkdtemp(join(dir, "work-"))
  } catch (cause) {
    const detail = `no nats-server ${SERVER_VERSION_MIN} or newer, and no place for one: ${reason(cause)}.\nLOCKSTEP_CACHE_DIR names another folder.`
    return { _tag: "Missing", detail }
  }
  try {
    return await firstOf(WAYS, { wanted, work, target })
  } finally {
    await rm(work, { recursive: true, force: true })
  }
}

/**
 * @param {ReadonlyArray<Way>} ways
 * @param {{ wanted: Wanted, work: string, target: string }} places
 * @returns {Promise<Obtained>}
 */
async function firstOf(ways, { wanted, work, target }) {
  const reasons = []
  for (const { name, about, hindrance, get } of ways) {
    const hindered = hindrance?.(wanted)
    if (hindered !== undefined) {
      reasons.push(`${name}: ${hindered}`)
      continue
    }
    if (about !== undefined) say(`trying ${name} (${about}) …`)
    const startedMs = performance.now()
    try {
      const file = await get(await mkdtemp(join(work, "way-")), wanted)
      const answer = await answerOf(file)
      const wrong = faultIn(answer)
      if (wrong !== undefined) throw new Error(`installed, but ${wrong}`)
      // on the same file system: others see the old binary or the new one, never half of one
      await rename(file, target)
      say(
        `${versionIn(answer)} from ${name} in ${((performance.now() - startedMs) / 1000).toFixed(1)} s: ${target}`,
      )
      return { _tag: "Found", file: target }
    } catch (cause) {
      reasons.push(`${name}: ${reason(cause)}`)
      if (about !== undefined) say(`${name} did not work`)
    }
  }
  const detail =
    `no nats-server ${SERVER_VERSION_MIN} or newer. Tried:\n` +
    reasons.map((line) => `  - ${line.replaceAll("\n", "\n    ")}\n`).join("") +
    `Any one of these gives it; then run this again:\n` +
    `  - put a nats-server ${SERVER_VERSION_MIN} or newer on PATH (brew install nats-server, or a release of nats-io/nats-server)\n` +
    `  - NATS_SERVER=/path/to/nats-server, for a binary that is not on PATH\n` +
    `  - on Debian or Ubuntu: apt, dpkg and the package debian-archive-keyring; DEBIAN_MIRROR names another mirror\n` +
    `  - access to the releases of nats-io/nats-server; LOCKSTEP_NATS_RELEASES names a mirror of them\n` +
    `  - Go 1.26 or newer on PATH, with access to its module proxy`
  return { _tag: "Missing", detail }
}

/** @param {string} dir */
async function removeAbandoned(dir) {
  for (const name of await readdir(dir)) {
    if (!name.startsWith("work-")) continue
    const folder = join(dir, name)
    const found = await stat(folder).catch(() => undefined) // its owner may remove it meanwhile
    if (found !== undefined && Date.now() - found.mtimeMs > ABANDONED_MS)
      await rm(folder, { recursive: true, force: true })
  }
}
