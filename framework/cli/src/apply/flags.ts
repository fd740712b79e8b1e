import { Flag } from "effect/cli"

export const dryRunFlag = Flag.Boolean("dry-run").pipe(
  Flag.withDescription("Run the checks and print the planned steps without changing anything"),
  Flag.withDefault(false),
)

export const timeoutFlag = wholeNumberFlag(
  "timeout",
  "Maximum time to wait for each step of this command, in seconds",
  120,
)

/**
 * Defines a command-line flag that accepts an integer from 0 to 1,000,000. The upper bound ensures that a
 * value in seconds cannot overflow a Node timer.
 */
export function wholeNumberFlag(name: string, description: string, defaultValue: number): Flag.Flag<number> {
  return Flag.Int(name).pipe(
    Flag.withDescription(`${description} (default: ${defaultValue})`),
    Flag.filter(
      (value) => value >= 0 && value <= 1_000_000,
      () => "a whole number from 0 to 1000000",
    ),
    Flag.withDefault(defaultValue),
  )
}
