import * as Option from "effect/Option"
import { Argument, Command, Flag } from "effect/cli"
import { portFlag, switchFlag } from "../flags.ts"
import { toCommandHandler } from "../subcommand.ts"

export const devCommand = Command.make(
  "dev",
  {
    file: Argument.String("file").pipe(
      Argument.withDescription(
        "TypeScript or JavaScript module that exports `actors` (default: the manifest's, actors.ts or src/actors.ts)",
      ),
      Argument.optional,
      Argument.map(Option.getOrUndefined),
    ),
    fresh: switchFlag("fresh", "Start empty: delete the actor state saved by earlier runs of lockstep dev"),
    port: portFlag("port", "Port that clients connect to (default: the previous port, or a free one)"),
    pagePort: portFlag("page-port", "Port of the console (default: the previous port, or a free one)"),
    gatewayPort: portFlag(
      "gateway-port",
      "Port of the HTTP gateway (default: the previous port, or a free one)",
    ),
    cors: switchFlag("cors", "Let web pages on any port of localhost call the gateway"),
    tracePort: portFlag(
      "trace-port",
      "Port that accepts your own spans (default: the previous port, or a free one)",
    ),
    envFiles: Flag.String("env-file").pipe(
      Flag.withDescription("File of environment variables for the classes; may be repeated (default: .env)"),
      Flag.atLeast(0),
    ),
    inspect: switchFlag("inspect", "Open one debugger port for all replicas; --inspect=PORT chooses it"),
    inspectBrk: switchFlag(
      "inspect-brk",
      "Like --inspect, but wait for the debugger at each start and reload",
    ),
    inspectPort: portFlag(
      "inspect-port",
      "Port of the debugger (default: 9229, the previous port, or a free one)",
    ),
  },
  toCommandHandler(async (options) => (await import("./dev.ts")).runDev(options)),
).pipe(Command.withDescription("Run your classes on this machine, and reload them when the code changes."))

/** Rewrites Node's form `--inspect=9230` into two flags, because the parser has no flags with optional values. */
export function splitInspectFlags(args: ReadonlyArray<string>): ReadonlyArray<string> {
  if (args[0] !== "dev") return args
  return args.flatMap((arg, i) => {
    if (/^\d+$/.test(arg) && /^--inspect(-brk)?$/.test(args[i - 1] ?? "")) return `--inspect-port=${arg}`
    const [, flag, port] = /^(--inspect|--inspect-brk)=(?:127\.0\.0\.1:|localhost:)?(.*)$/.exec(arg) ?? []
    return flag === undefined ? arg : [flag, `--inspect-port=${port}`]
  })
}
