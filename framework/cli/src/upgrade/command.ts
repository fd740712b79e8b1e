import { Option } from "effect"
import { Command, Flag } from "effect/cli"
import { wholeNumberFlag, dryRunFlag, timeoutFlag } from "../apply/flags.ts"
import { toCommandHandler, manifestFlag } from "../subcommand.ts"

export const upgradeCommand = Command.make(
  "upgrade",
  {
    manifest: manifestFlag,
    restart: Flag.String("restart").pipe(
      Flag.withDescription(
        "Shell command that restarts one replica; {host}, {group} and {replica} are substituted (default: prompt for each restart and wait)",
      ),
      Flag.optional,
    ),
    old: Flag.String("old").pipe(
      Flag.withDescription(
        "Path of a copy of the actors module that the replicas run now. With this option, the old and new code are also compared on the calls made since the last checkpoint",
      ),
      Flag.optional,
    ),
    accept: Flag.String("accept").pipe(
      Flag.withDescription(
        "Allow this method to return different results in the new code. Format: Type.method (repeatable)",
      ),
      Flag.atLeast(0),
    ),
    watch: wholeNumberFlag(
      "watch",
      "Seconds to spend comparing the old and new builds' results on live calls",
      10,
    ),
    minCalls: wholeNumberFlag(
      "min-calls",
      "Refuse the upgrade unless the old and new code's results were compared for at least this many calls",
      1,
    ),
    timeout: timeoutFlag,
    dryRun: dryRunFlag,
  },
  toCommandHandler(async ({ old, restart, watch, timeout, ...flags }) => {
    const { upgradeGroup } = await import("./upgrade.ts")
    const times = { watchMs: 1000 * watch, timeoutMs: 1000 * timeout }
    await upgradeGroup({
      ...flags,
      ...times,
      old: Option.getOrUndefined(old),
      restart: Option.getOrUndefined(restart),
    })
  }),
).pipe(
  Command.withDescription(
    "Compare the new build's results with the running build's, then restart the replicas one at a time.",
  ),
)
