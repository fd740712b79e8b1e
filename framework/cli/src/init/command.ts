import { Argument, Command } from "effect/cli"
import { toCommandHandler } from "../subcommand.ts"

export const initCommand = Command.make(
  "init",
  {
    folder: Argument.String("folder").pipe(
      Argument.withDescription("Folder of the new or existing project (default: the current folder)"),
      Argument.withDefault("."),
    ),
  },
  toCommandHandler(async ({ folder }) => (await import("./init.ts")).runInit(folder)),
).pipe(Command.withDescription("Create a project, or add what is missing to one. Overwrites nothing."))
