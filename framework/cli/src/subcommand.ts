import { printableLines } from "@lockstep/core"
import * as Effect from "effect/Effect"
import { Flag } from "effect/cli"
import { outputLost } from "./standard-streams.ts"

export const manifestFlag = Flag.String("manifest").pipe(
  Flag.withAlias("f"),
  Flag.withDescription("Path of the deployment manifest (default: lockstep.yaml)"),
  Flag.withDefault("lockstep.yaml"),
)

/** Wraps an async function as an Effect CLI handler. The function reports errors by throwing a `Failure`. */
export function toCommandHandler<Input>(
  run: (input: Input) => Promise<void>,
): (input: Input) => Effect.Effect<void, unknown> {
  return (input) => Effect.tryPromise({ try: () => run(input), catch: (cause) => cause })
}

/**
 * Returns a signal for long-running subcommands. After this call, SIGINT and SIGTERM abort the signal instead
 * of killing the process. The loss of the output aborts it too.
 */
export function shutdownSignal(): AbortSignal {
  const controller = new AbortController()
  for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => controller.abort())
  outputLost.addEventListener("abort", () => controller.abort())
  return controller.signal
}

/** Writes a line of the command's result to stdout. Any line may quote a caller, so none controls the terminal. */
export function print(text: string): void {
  process.stdout.write(`${printableLines(text)}\n`)
}

/** Writes a line of progress or diagnostics to stderr. */
export function printStderr(text: string): void {
  process.stderr.write(`${printableLines(text)}\n`)
}
