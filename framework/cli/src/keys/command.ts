import { Command, Flag } from "effect/cli"
import { toCommandHandler, manifestFlag } from "../subcommand.ts"

const rotate = Flag.String("rotate").pipe(
  Flag.withDescription(
    "Issue a new key for this replica, caller, server or operator; the old key stays valid",
  ),
  Flag.withDefault(undefined),
)
const retire = Flag.String("retire").pipe(
  Flag.withDescription("Revoke the old keys of this replica, caller or operator"),
  Flag.withDefault(undefined),
)

export const keysCommand = Command.make(
  "keys",
  { manifest: manifestFlag, rotate, retire },
  toCommandHandler(async (flags) => (await import("./keys.ts")).runKeysCommand(flags)),
).pipe(Command.withDescription("Generate any missing keys and certificates for the manifest."))
