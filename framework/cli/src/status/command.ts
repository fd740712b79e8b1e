import * as Option from "effect/Option"
import { Command, Flag } from "effect/cli"
import { addressFlags, portFlag } from "../flags.ts"
import { toCommandHandler } from "../subcommand.ts"

export const statusCommand = Command.make(
  "status",
  {
    manifest: addressFlags.manifest,
    group: Flag.String("group").pipe(
      Flag.withDescription("Show only this group (default: all groups of the project)"),
      Flag.optional,
    ),
    all: Flag.Boolean("all").pipe(
      Flag.withDescription("List every partition and replica of a group with `voters`"),
      Flag.withDefault(false),
    ),
    watch: Flag.Boolean("watch").pipe(Flag.withDescription("Refresh every second"), Flag.withDefault(false)),
    json: Flag.Boolean("json").pipe(
      Flag.withDescription("Print one line of JSON per group and refresh"),
      Flag.withDefault(false),
    ),
    page: Flag.Boolean("page").pipe(
      Flag.withDescription("Serve the console on loopback and print its URL"),
      Flag.withDefault(false),
    ),
    pagePort: portFlag("page-port", "Port of the console (default: a free port)"),
    pageCaller: Flag.String("page-caller").pipe(
      Flag.withDescription(
        "Let the console run commands and queries as this caller of the manifest (default: read-only)",
      ),
      Flag.withDefault(undefined),
    ),
  },
  toCommandHandler(async ({ group, ...options }) =>
    (await import("./status.ts")).showStatus({ ...options, group: Option.getOrUndefined(group) }),
  ),
).pipe(
  Command.withDescription(
    "Show the health of each group. Exits with 1 if a group is down, or with 5 if replicas disagree about state or results (diverged).",
  ),
)
