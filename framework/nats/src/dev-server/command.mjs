import { execFile } from "node:child_process"
import { promisify } from "node:util"
import which from "which"

/**
 * Returns a message if `tool` is not on PATH, otherwise undefined.
 *
 * @param {string} tool
 */
export function describeMissingTool(tool) {
  return which.sync(tool, { nothrow: true }) === null ? `${tool} is not on PATH` : undefined
}

/**
 * @param {string} command
 * @param {ReadonlyArray<string>} args
 * @param {number} limitS
 * @param {{ cwd?: string, env?: NodeJS.ProcessEnv }} [options]
 */
export async function runCommand(command, args, limitS, options = {}) {
  const running = promisify(execFile)(command, args, {
    timeout: limitS * 1000,
    maxBuffer: 64 * 1024 ** 2,
    ...options,
  })
  running.child.stdin?.end()
  try {
    return (await running).stdout
  } catch (cause) {
    const { killed, stderr, stdout } = /** @type {import("node:child_process").ExecFileException} */ (cause)
    const why = killed
      ? `timed out after ${limitS} s`
      : String(stderr || stdout || "").trim() || describeError(cause)
    throw new Error(`${command} ${args.join(" ")}: ${why}`, { cause })
  }
}

/** @param {unknown} cause */
export function describeError(cause) {
  if (!(cause instanceof Error)) return String(cause)
  // `fetch` reports only "fetch failed". The real reason is in `cause`.
  return cause instanceof TypeError && cause.cause instanceof Error
    ? `${cause.message} (${cause.cause.message})`
    : cause.message
}

/** @param {string} line */
export function logProgress(line) {
  process.stderr.write(`nats-server: ${line}\n`)
}
