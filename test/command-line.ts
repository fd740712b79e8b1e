import { execFileSync } from "node:child_process"
import { parseArgs, type ParseArgsConfig } from "node:util"

/** Parses a script's arguments. `--help` prints the usage and exits; an unknown option exits with code 2. */
export function commandLine<const Config extends ParseArgsConfig>(
  usage: string,
  config: Config,
): ReturnType<typeof parseArgs<Config>> {
  if (process.argv.slice(2).some((argument) => argument === "--help" || argument === "-h")) {
    process.stdout.write(`${usage.trim()}\n`)
    process.exit(0)
  }
  try {
    return parseArgs(config)
  } catch (cause) {
    return misuse(cause instanceof Error ? cause.message : String(cause))
  }
}

/** Reports a usage error and exits with code 2. */
export function misuse(message: string): never {
  process.stderr.write(`${message}\nUse --help to list the options.\n`)
  process.exit(2)
}

/** Parses the value of the option `name`. Anything but a positive number is a usage error. */
export function positive(name: string, text: string): number {
  const number = Number(text)
  if (Number.isFinite(number) && number > 0) return number
  return misuse(`--${name} must be a positive number, not ${text}.`)
}

/** Returns the current commit, which a replay needs as well as the seed. */
export function commit(): string {
  try {
    return execFileSync("git", ["rev-parse", "--short", "HEAD"], { encoding: "utf8" }).trim()
  } catch {
    return "unknown"
  }
}
