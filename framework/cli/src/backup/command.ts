import { Argument, Command, Flag } from "effect/cli"
import { timeoutFlag } from "../flags.ts"
import { manifestFlag, toCommandHandler } from "../subcommand.ts"

export const backupCommand = Command.make(
  "backup",
  {
    file: Argument.String("file").pipe(Argument.withDescription("Path of the archive to write")),
    manifest: manifestFlag,
    groups: Flag.String("group").pipe(
      Flag.withDescription("Back up only this group (repeatable; default: all groups)"),
      Flag.atLeast(0),
    ),
    without: Flag.String("without").pipe(
      Flag.withDescription(
        "Leave out this replica, and accept that writes which only it holds are missing (repeatable)",
      ),
      Flag.atLeast(0),
    ),
    timeout: timeoutFlag,
  },
  toCommandHandler(async ({ timeout, ...flags }) => {
    const { backUp } = await import("./backup.ts")
    await backUp({ ...flags, timeoutMs: 1000 * timeout })
  }),
).pipe(Command.withDescription("Write the state of the running groups to one verified archive."))
