import { Flag } from "effect/cli"

export const dryRunFlag = Flag.Boolean("dry-run").pipe(
  Flag.withDescription("Check, say what would be done, and change nothing"),
  Flag.withDefault(false),
)

export const timeoutFlag = count("timeout", "Seconds to wait for each step", 120)

/** A whole number, small enough to be a timer's seconds. */
export function count(name: string, description: string, otherwise: number): Flag.Flag<number> {
  return Flag.Int(name).pipe(
    Flag.withDescription(`${description} (default: ${otherwise})`),
    Flag.filter(
      (value) => value >= 0 && value <= 1_000_000,
      () => "a whole number from 0 to 1000000",
    ),
    Flag.withDefault(otherwise),
  )
}
