import { Command, Flag } from "effect/cli"
import { toCommandHandler, manifestFlag } from "../subcommand.ts"

const rotate = Flag.String("rotate").pipe(
  Flag.withDescription(
    "Name of a replica, caller, server or operator to issue a new key for; the old key stays valid",
  ),
  Flag.withDefault(undefined),
)
const retire = Flag.String("retire").pipe(
  Flag.withDescription(
    "Name of a replica, caller or operator whose old keys to revoke, after --rotate has issued a new key",
  ),
  Flag.withDefault(undefined),
)

export const keysCommand = Command.make(
  "keys",
  { manifest: manifestFlag, rotate, retire },
  toCommandHandler(async (flags) => (await import("./keys.ts")).runKeysCommand(flags)),
).pipe(Command.withDescription("Generate any missing keys and certificates for the manifest."))
