import * as Option from "effect/Option"
import { Argument, Command, Flag } from "effect/cli"
import { optionalFlag, timeoutFlag } from "../flags.ts"
import { manifestFlag, toCommandHandler } from "../subcommand.ts"

export const backupCommand = Command.make(
  "backup",
  {
    file: Argument.String("file").pipe(
      Argument.withDescription("Path of the archive to write, or - for standard output"),
      Argument.optional,
    ),
    to: optionalFlag("to", "Write an archive with a dated name into this folder"),
    keep: Flag.Int("keep").pipe(
      Flag.withDescription(
        "With --to: after a good backup, remove all but this many of its archives (default: keep all)",
      ),
      Flag.withDefault(undefined),
    ),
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
  toCommandHandler(async ({ file, timeout, ...flags }) => {
    const { backUp } = await import("./backup.ts")
    await backUp({ ...flags, file: Option.getOrUndefined(file), timeoutMs: 1000 * timeout })
  }),
).pipe(Command.withDescription("Write the state of the running groups to one verified archive."))
