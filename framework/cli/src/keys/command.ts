import { Command, Flag } from "effect/cli"
import { handler, manifestFlag } from "../verb.ts"

const rotate = Flag.String("rotate").pipe(
  Flag.withDescription("Give this replica, caller, server or operator a new key; the old one still works"),
  Flag.withDefault(undefined),
)
const retire = Flag.String("retire").pipe(
  Flag.withDescription("Drop the old keys of this replica, caller or operator"),
  Flag.withDefault(undefined),
)

export const keys = Command.make(
  "keys",
  { manifest: manifestFlag, rotate, retire },
  handler(async (flags) => (await import("./keys.ts")).keys(flags)),
).pipe(Command.withDescription("Make the keys and certificates that the manifest needs and lacks."))
