import { Flag } from "effect/cli"

/** Defines a flag for a TCP port. The value is 0 if the flag is omitted. */
export function portFlag(name: string, description: string): Flag.Flag<number> {
  return Flag.Int(name).pipe(
    Flag.filter(
      (port) => port >= 0 && port <= 65_535,
      () => "a port from 0 to 65535",
    ),
    Flag.withDescription(description),
    Flag.withDefault(0),
  )
}
