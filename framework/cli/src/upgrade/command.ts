import { Option } from "effect"
import { Command, Flag } from "effect/cli"
import { count, dryRunFlag, timeoutFlag } from "../apply/flags.ts"
import { handler, manifestFlag } from "../verb.ts"

export const upgrade = Command.make(
  "upgrade",
  {
    manifest: manifestFlag,
    restart: Flag.String("restart").pipe(
      Flag.withDescription(
        "A shell command that restarts one replica, with {host}, {group} and {replica} (default: say which is next, and wait)",
      ),
      Flag.optional,
    ),
    old: Flag.String("old").pipe(
      Flag.withDescription(
        "A copy of the module that runs now: with it, all calls since the last checkpoint are compared, too",
      ),
      Flag.optional,
    ),
    accept: Flag.String("accept").pipe(
      Flag.withDescription("A method whose answers are meant to differ, as Type.method; may be repeated"),
      Flag.atLeast(0),
    ),
    watch: count("watch", "Seconds for which the gate compares new calls", 10),
    minCalls: count("min-calls", "Refuse where the gate could compare fewer calls", 1),
    timeout: timeoutFlag,
    dryRun: dryRunFlag,
  },
  handler(async ({ old, restart, watch, timeout, ...flags }) => {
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
    "Compare the new build's answers with the voted ones, then restart replicas one by one.",
  ),
)
