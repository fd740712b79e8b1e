import { Argument, Command, Flag } from "effect/cli"
import { portFlag } from "../page/port.ts"
import { toCommandHandler } from "../subcommand.ts"

export const devCommand = Command.make(
  "dev",
  {
    file: Argument.String("file").pipe(
      Argument.withDescription("TypeScript or JavaScript module that exports `actors`"),
    ),
    fresh: Flag.Boolean("fresh").pipe(
      Flag.withDescription("Start empty: delete the actor state saved by earlier runs of lockstep dev"),
      Flag.withDefault(false),
    ),
    port: portFlag("port", "Port that clients connect to (default: the previous port, or a free one)"),
    pagePort: portFlag("page-port", "Port of the status page (default: the previous port, or a free one)"),
  },
  toCommandHandler(async (options) => (await import("./dev.ts")).runDev(options)),
).pipe(Command.withDescription("Run your classes on this machine, and reload them when the code changes."))
