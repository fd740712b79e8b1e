import { Effect } from "effect"
import { Flag } from "effect/cli"

export const manifestFlag = Flag.String("manifest").pipe(
  Flag.withAlias("f"),
  Flag.withDescription("The file that says what runs (default: lockstep.yaml)"),
  Flag.withDefault("lockstep.yaml"),
)

/** The handler of a verb. It ends badly by throwing a `Failure`. */
export function handler<Input>(
  run: (input: Input) => Promise<void>,
): (input: Input) => Effect.Effect<void, unknown> {
  return (input) => Effect.tryPromise({ try: () => run(input), catch: (cause) => cause })
}

/** For a verb that runs until it is told to end: from here on SIGINT and SIGTERM abort this, instead of the process. */
export function interruption(): AbortSignal {
  const controller = new AbortController()
  for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => controller.abort())
  return controller.signal
}

/** What was asked for: to stdout. */
export function print(text: string): void {
  process.stdout.write(`${text}\n`)
}

/** All else: to stderr. */
export function tell(text: string): void {
  process.stderr.write(`${text}\n`)
}
