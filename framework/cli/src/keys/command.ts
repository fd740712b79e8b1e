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
const rotateToken = Flag.String("rotate-token").pipe(
  Flag.withDescription("Name of a caller to issue a new gateway token for; the old token stays valid"),
  Flag.withDefault(undefined),
)
const retireToken = Flag.String("retire-token").pipe(
  Flag.withDescription("Name of a caller whose old gateway tokens to revoke, after or with --rotate-token"),
  Flag.withDefault(undefined),
)
const rotateCa = Flag.Literals("rotate-ca", ["trust", "issue", "retire"]).pipe(
  Flag.withDescription(
    "Take one of the three steps that replace the servers' CA; install the files after each",
  ),
  Flag.withDefault(undefined),
)

export const keysCommand = Command.make(
  "keys",
  { manifest: manifestFlag, rotate, retire, rotateToken, retireToken, rotateCa },
  toCommandHandler(async (flags) => (await import("./keys.ts")).runKeysCommand(flags)),
).pipe(Command.withDescription("Generate any missing keys, tokens and certificates for the manifest."))

const format = Flag.Literals("format", ["text", "conf", "json"]).pipe(
  Flag.withDescription("text (default), conf for a nats-server's accounts block, or json"),
  Flag.withDefault("text"),
)
const systemAccount = Flag.String("system-account").pipe(
  Flag.withDescription("Name of the cluster's system account, for --format conf (default: SYS)"),
  Flag.withDefault("SYS"),
)

export const permissionsCommand = Command.make(
  "permissions",
  { manifest: manifestFlag, format, systemAccount },
  toCommandHandler(async (flags) => (await import("./print-permissions.ts")).runPermissionsCommand(flags)),
).pipe(Command.withDescription("Print the users and permissions that an existing NATS cluster must grant."))
