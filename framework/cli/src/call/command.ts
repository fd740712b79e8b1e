import { Argument, Command, Flag } from "effect/cli"
import { toCommandHandler } from "../subcommand.ts"
import { addressFlags, callerFlag, jsonFlag, optionalFlag } from "../flags.ts"

export const callCommand = Command.make(
  "call",
  {
    type: Argument.String("class").pipe(Argument.withDescription("Name of the class, as in @Replicated")),
    key: Argument.String("key").pipe(Argument.withDescription("Key of the actor")),
    method: Argument.String("method").pipe(
      Argument.withDescription("Name of the command, query or workflow"),
    ),
    values: Argument.String("argument").pipe(
      Argument.withDescription(
        "The arguments in order: text for a string, a bigint or a date, and otherwise JSON",
      ),
      Argument.atLeast(0),
    ),
    body: optionalFlag("args", "All arguments as JSON: an object by parameter name, or an array"),
    idempotencyKey: optionalFlag("idempotency-key", "Makes it safe to repeat the command"),
    reads: optionalFlag(
      "reads",
      "Consistency of a query: linearizable, eventual, or the greatest staleness in ms",
    ),
    session: optionalFlag("session", "See at least what the call with this session token saw"),
    wait: Flag.Boolean("wait").pipe(
      Flag.withDescription("For a workflow: wait for the run's result, and print it instead of the run's id"),
      Flag.withDefault(false),
    ),
    json: jsonFlag("Print the result and the session token, or the error, as JSON"),
    caller: callerFlag,
    ...addressFlags,
  },
  toCommandHandler(async (flags) => (await import("./call.ts")).runCall(flags)),
).pipe(
  Command.withDescription(
    "Call a command or a query of an actor, and print its result. For a workflow, print the id of its run.",
  ),
)
