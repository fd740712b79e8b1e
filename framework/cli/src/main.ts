#!/usr/bin/env node
import { createRequire } from "node:module"
import * as NodeServices from "@effect/platform-node/NodeServices"
import { Cause, Console, Effect, Exit } from "effect"
import { CliConfig, CliError, Command, GlobalFlag } from "effect/cli"
import { EXIT_CODES, Failure, reasonOf } from "./failure.ts"
import { print, tell } from "./verb.ts"
import { VERBS } from "./verbs.ts"

const lockstep = Command.make("lockstep").pipe(
  Command.withDescription("Develop, deploy and look at groups of replicas."),
  Command.withSubcommands(VERBS),
)

/** Yields the exit code. Help that was asked for is data; help after a mistake is not. */
async function run(args: ReadonlyArray<string>): Promise<number> {
  const { version } = createRequire(import.meta.url)("../package.json") as { version: string } // our own
  const said: Array<string> = []
  const log = (text: unknown = ""): void => void said.push(String(text))
  const builtIns = [GlobalFlag.Help, GlobalFlag.Version, GlobalFlag.Completions]
  const exit = await Command.runWith(lockstep, { version })(args).pipe(
    Effect.provideService(Console.Console, { ...console, log, error: log }),
    Effect.provide([NodeServices.layer, CliConfig.layer({ builtIns })]),
    Effect.runPromiseExit,
  )
  for (const text of said) (Exit.isSuccess(exit) ? print : tell)(text)
  if (Exit.isSuccess(exit)) return 0
  const error = Cause.squash(exit.cause)
  if (CliError.isCliError(error)) return EXIT_CODES.usage
  const { kind, next } =
    error instanceof Failure ? error : ({ kind: "failed", next: "lockstep doctor" } as const)
  tell(`lockstep: ${reasonOf(error)}\nNext: ${next}`)
  return EXIT_CODES[kind]
}

// whoever reads has seen enough, as `head` does
process.stdout.on("error", () => process.exit(0))
const code = await run(process.argv.slice(2))
await Promise.all(
  [process.stdout, process.stderr].map((stream) => new Promise((done) => stream.write("", done))),
)
process.exit(code) // whatever the actors' module has left open
