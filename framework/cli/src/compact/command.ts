import { Command, Flag } from "effect/cli"
import { timeoutFlag } from "../flags.ts"
import { manifestFlag, toCommandHandler } from "../subcommand.ts"

export const compactCommand = Command.make(
  "compact",
  {
    manifest: manifestFlag,
    groups: Flag.String("group").pipe(
      Flag.withDescription("Compact only this group (repeatable; default: all groups)"),
      Flag.atLeast(0),
    ),
    timeout: timeoutFlag,
  },
  toCommandHandler(async ({ timeout, ...flags }) => {
    const { compact } = await import("./compact.ts")
    await compact({ ...flags, timeoutMs: 1000 * timeout })
  }),
).pipe(
  Command.withDescription("Erase the data of deleted actors from the files of all replicas and servers."),
)
