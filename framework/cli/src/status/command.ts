import { Command, Flag } from "effect/cli"
import { portFlag } from "../page/port.ts"
import { handler, manifestFlag } from "../verb.ts"

export const status = Command.make(
  "status",
  {
    manifest: manifestFlag,
    watch: Flag.Boolean("watch").pipe(
      Flag.withDescription("Look again every second"),
      Flag.withDefault(false),
    ),
    json: Flag.Boolean("json").pipe(
      Flag.withDescription("One line of JSON for each look"),
      Flag.withDefault(false),
    ),
    page: Flag.Boolean("page").pipe(
      Flag.withDescription("Serve a page on loopback, and print its address"),
      Flag.withDefault(false),
    ),
    pagePort: portFlag("page-port", "The port of the page (default: a free one)"),
  },
  handler(async (options) => (await import("./status.ts")).showStatus(options)),
).pipe(
  Command.withDescription(
    "Show the group at a glance. Ends with 1 if it is down, with 5 if replicas diverge.",
  ),
)
