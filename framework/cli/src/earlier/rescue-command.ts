import { Command, Flag } from "effect/cli"
import { optionalFlag, timeoutFlag } from "../flags.ts"
import { manifestFlag, toCommandHandler } from "../subcommand.ts"

export const rescueCommand = Command.make(
  "rescue",
  {
    manifest: manifestFlag,
    old: optionalFlag("old", "Path of the actors module that ran at the time (default: the manifest's)"),
    from: Flag.String("from").pipe(
      Flag.withDescription(
        "A folder with *.erased-1 files, a backup from before the erasure, or a recording (repeatable; default: replay the whole log)",
      ),
      Flag.atLeast(0),
    ),
    timeout: timeoutFlag,
  },
  toCommandHandler(async ({ timeout, ...flags }) => {
    const { rescueActors } = await import("./rescue.ts")
    await rescueActors({ ...flags, timeoutMs: 1000 * timeout })
  }),
).pipe(Command.withDescription("Rebuild erased actors from the log, as lines for import."))
