#!/usr/bin/env node
import { createRequire } from "node:module"
import * as NodeServices from "@effect/platform-node/NodeServices"
import { EXIT_CODES, Failure, errorMessageOf } from "@lockstep/operator/text"
import * as Cause from "effect/Cause"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { CliConfig, CliError, Command, GlobalFlag } from "effect/cli"
import { splitInspectFlags } from "./dev/command.ts"
import { flushOutput, OutputLost, watchOutput } from "./standard-streams.ts"
import { printStderr } from "./subcommand.ts"
import { SUBCOMMANDS } from "./subcommands.ts"

const lockstep = Command.make("lockstep").pipe(
  Command.withDescription("Develop, deploy and inspect replica groups."),
  Command.withSubcommands(SUBCOMMANDS),
)

/**
 * Runs the CLI and returns the exit code. Requested help goes to stdout; help after a usage error goes to
 * stderr.
 */
async function run(args: ReadonlyArray<string>): Promise<number> {
  const { version } = createRequire(import.meta.url)("lockstep/package.json") as { version: string } // our package.json
  const output: Array<string> = []
  const log = (text: unknown = ""): void => void output.push(String(text))
  const builtIns = [GlobalFlag.Help, GlobalFlag.Version, GlobalFlag.Completions]
  const exit = await Command.runWith(lockstep, { version })(args).pipe(
    Effect.provideService(Console.Console, { ...console, log, error: log }),
    Effect.provide([NodeServices.layer, CliConfig.layer({ builtIns })]),
    Effect.runPromiseExit,
  )
  // The parser's help and errors have colours.
  for (const text of output) process[Exit.isSuccess(exit) ? "stdout" : "stderr"].write(`${text}\n`)
  const cut = await flushOutput()
  if (Exit.isFailure(exit) && !(Cause.squash(exit.cause) instanceof OutputLost))
    return report(Cause.squash(exit.cause))
  if (cut === undefined) return 0
  const message = `the output is incomplete: ${cut.message}. Any change that the command has made remains.`
  return report(new Failure("failed", message, "discard the output, and make room or send it elsewhere"))
}

/** Prints a failure, and returns its exit code. */
function report(error: unknown): number {
  if (CliError.isCliError(error)) return EXIT_CODES.usage
  const { kind, next } =
    error instanceof Failure ? error : ({ kind: "failed", next: "lockstep doctor" } as const)
  printStderr(`lockstep: ${errorMessageOf(error)}\nNext: ${next}`)
  return EXIT_CODES[kind]
}

watchOutput()
const code = await run(splitInspectFlags(process.argv.slice(2)))
await flushOutput()
process.exit(code) // the actors module may have left handles open
