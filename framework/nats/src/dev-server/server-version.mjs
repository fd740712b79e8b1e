import { existsSync } from "node:fs"
import { run } from "./command.mjs"

/** The oldest supported nats-server version, and the version that is installed automatically. */
export const SERVER_VERSION_MIN = "2.15.1"

/**
 * Returns why a binary with this `--version` output is unusable, or undefined if it is supported.
 *
 * @param {string} answer
 */
export function faultIn(answer) {
  const version = versionIn(answer)
  if (version === undefined) return "it cannot be run or is not nats-server"
  return isNewEnough(version) ? undefined : `it is version ${version}, which is too old`
}

/**
 * Returns why `file` is not a usable nats-server binary, or undefined if it is one.
 *
 * @param {string} file
 */
export async function fault(file) {
  return existsSync(file) ? faultIn(await answerOf(file)) : "the file does not exist"
}

/** @param {string} file */
export function answerOf(file) {
  return run(file, ["--version"], 10).catch(() => "")
}

/** @param {string} answer */
export function versionIn(answer) {
  return /^nats-server: v?(\d+\.\d+\.\d+)/m.exec(answer)?.[1]
}

/** @param {string} version */
export function isNewEnough(version) {
  return version.localeCompare(SERVER_VERSION_MIN, "en", { numeric: true }) >= 0
}
