import { existsSync } from "node:fs"
import { resolve } from "node:path"
import which from "which"
import { isSupportedServerVersion } from "../connection/supported-version.mjs"
import { runCommand } from "./command.mjs"

/** Returns the file name of the nats-server binary on this platform. */
export function serverFileName() {
  return process.platform === "win32" ? "nats-server.exe" : "nats-server"
}

/** Returns the path of the binary that `NATS_SERVER` names, by its path or as a command on PATH. */
export function chosenServerPath() {
  const given = process.env["NATS_SERVER"]
  if (!given) return undefined
  return resolve(existsSync(given) ? given : (which.sync(given, { nothrow: true }) ?? given))
}

/**
 * Returns why a binary with this `--version` output is unusable, or undefined if it is supported.
 *
 * @param {string} answer
 */
export function findVersionProblem(answer) {
  const version = parseServerVersion(answer)
  if (version === undefined) return "it cannot be run or is not nats-server"
  return isSupportedServerVersion(version) ? undefined : `it is version ${version}, which is too old`
}

/**
 * Returns why `file` is not a usable nats-server binary, or undefined if it is one.
 *
 * @param {string} file
 */
export async function findBinaryProblem(file) {
  return existsSync(file) ? findVersionProblem(await readVersionOutput(file)) : "the file does not exist"
}

/** @param {string} file */
export function readVersionOutput(file) {
  return runCommand(file, ["--version"], 10).catch(() => "")
}

/** @param {string} answer */
export function parseServerVersion(answer) {
  return /^nats-server: v?(\d+\.\d+\.\d+)/m.exec(answer)?.[1]
}
