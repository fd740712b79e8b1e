import { Flag } from "effect/cli"

/** The flags that select a running project. `resolveAddress` reads them. */
export const addressFlags = {
  manifest: optionalFlag(
    "manifest",
    "Path of the deployment manifest (default: a running lockstep dev, or else lockstep.yaml)",
  ).pipe(Flag.withAlias("f")),
  servers: optionalFlag("servers", "Connect to these URLs, separated by commas, instead of a manifest's"),
  group: optionalFlag("group", "With --servers: the project's default group (default: main)"),
  keyFile: optionalFlag("key-file", "With --servers: the key that lockstep keys made for you"),
  caFile: optionalFlag("ca-file", "With --servers: the certificate of the servers' CA"),
}

export const callerFlag = optionalFlag(
  "caller",
  "Act as this caller: with its key from the manifest, or by its name under lockstep dev",
)

export function jsonFlag(description: string): Flag.Flag<boolean> {
  return Flag.Boolean("json").pipe(Flag.withDescription(description), Flag.withDefault(false))
}

export function optionalFlag(name: string, description: string): Flag.Flag<string | undefined> {
  return Flag.String(name).pipe(Flag.withDescription(description), Flag.withDefault(undefined))
}
