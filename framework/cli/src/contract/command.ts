import { Argument, Command, Flag } from "effect/cli"
import { addressFlags, callerFlag, jsonFlag, optionalFlag } from "../flags.ts"
import { toCommandHandler } from "../subcommand.ts"

export const contractCommand = Command.make(
  "contract",
  {
    source: Argument.String("file").pipe(
      Argument.withDescription(
        "Read the classes from this actors module or manifest (default: ask the running replicas)",
      ),
      Argument.withDefault(undefined),
    ),
    out: optionalFlag("out", "Write to this file (default: standard output)").pipe(Flag.withAlias("o")),
    types: Flag.String("class").pipe(
      Flag.withDescription("Only this class; may be repeated"),
      Flag.atLeast(0),
    ),
    json: jsonFlag("Write the classes and their JSON Schemas instead of a module"),
    caller: callerFlag,
    ...addressFlags,
  },
  toCommandHandler(async (flags) => (await import("./contract.ts")).runContract(flags)),
).pipe(
  Command.withDescription(
    "Write a TypeScript module with which others call your classes without their code.",
  ),
)
