import { Argument, Command, Flag } from "effect/cli"
import { addressFlags, callerFlag, jsonFlag, optionalFlag } from "../flags.ts"
import { toCommandHandler } from "../subcommand.ts"

export const actorsCommand = Command.make(
  "actors",
  {
    type: Argument.String("class").pipe(
      Argument.withDescription("List the keys of this class's actors"),
      Argument.withDefault(undefined),
    ),
    prefix: optionalFlag("prefix", "Only keys that start with this text"),
    limit: Flag.Int("limit").pipe(
      Flag.withDescription("At most this many keys (default: all)"),
      Flag.withDefault(undefined),
    ),
    json: jsonFlag("Print the classes or the keys as a JSON array"),
    caller: callerFlag,
    ...addressFlags,
  },
  toCommandHandler(async (flags) => (await import("./actors.ts")).runActors(flags)),
).pipe(
  Command.withDescription("List the running classes and their methods, or the keys of one class's actors."),
)
