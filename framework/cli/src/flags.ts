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

/** The flags that select a running project. `resolveAddress` reads them. */
export const addressFlags = {
  manifest: optionalFlag(
    "manifest",
    "Path of the deployment manifest (default: a running lockstep dev, or else lockstep.yaml, unless a caller's key is used, or data is changed where lockstep dev has run)",
  ).pipe(Flag.withAlias("f")),
  servers: optionalFlag("servers", "Connect to these URLs, separated by commas, instead of a manifest's"),
  group: optionalFlag("group", "With --servers: the project's default group (default: main)"),
  keyFile: optionalFlag("key-file", "With --servers: the key that lockstep keys made for you"),
  caFile: optionalFlag("ca-file", "With --servers: the certificate of the servers' CA"),
}

/** The manifest of a command that changes a deployment's data. `manifestToChange` reads it. */
export const changedManifestFlag = optionalFlag(
  "manifest",
  "Path of the deployment manifest (default: lockstep.yaml, unless lockstep dev has run in the project)",
).pipe(Flag.withAlias("f"))

export const callerFlag = optionalFlag(
  "caller",
  "Act as this caller: with its key from the manifest, or by its name under lockstep dev",
)

export function jsonFlag(description: string): Flag.Flag<boolean> {
  return switchFlag("json", description)
}

export function switchFlag(name: string, description: string): Flag.Flag<boolean> {
  return Flag.Boolean(name).pipe(Flag.withDescription(description), Flag.withDefault(false))
}

export function optionalFlag(name: string, description: string): Flag.Flag<string | undefined> {
  return Flag.String(name).pipe(Flag.withDescription(description), Flag.withDefault(undefined))
}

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
