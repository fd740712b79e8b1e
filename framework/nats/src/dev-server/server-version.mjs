import { existsSync } from "node:fs"
import { run } from "./command.mjs"

/** The oldest nats-server that serves, and the one that is fetched. */
export const SERVER_VERSION_MIN = "2.15.1"

/**
 * Why a program that answers this to `--version` cannot serve; undefined if it can.
 *
 * @param {string} answer
 */
export function faultIn(answer) {
  const version = versionIn(answer)
  if (version === undefined) return "it does not run, or is no nats-server"
  return isNewEnough(version) ? undefined : `it is version ${version}`
}

/**
 * Why this file cannot serve; undefined if it can.
 *
 * @param {string} file
 */
export async function fault(file) {
  return existsSync(file) ? faultIn(await answerOf(file)) : "there is no such file"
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
