import { Command, Flag } from "effect/cli"
import { manifestFlag, toCommandHandler } from "../subcommand.ts"

const listen = Flag.String("listen").pipe(
  Flag.withDescription("Address to listen on (default: the manifest's gateway.listen)"),
  Flag.withDefault(undefined),
)
const port = Flag.Int("port").pipe(
  Flag.withDescription("Port to listen on; 0 chooses a free one (default: the manifest's gateway.port)"),
  Flag.withDefault(undefined),
)
const settings = Flag.String("settings").pipe(
  Flag.withDescription("Path of the gateway.json that lockstep render wrote, to use instead of the manifest"),
  Flag.withDefault(undefined),
)

export const gatewayCommand = Command.make(
  "gateway",
  { manifest: manifestFlag, listen, port, settings },
  toCommandHandler(async (flags) => (await import("./gateway.ts")).runGatewayCommand(flags)),
).pipe(
  Command.withDescription("Serve the actors over HTTP, to the callers that the manifest's gateway lists."),
)
