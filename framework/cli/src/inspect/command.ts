import * as Option from "effect/Option"
import { Argument, Command, Flag } from "effect/cli"
import { addressFlags, jsonFlag, optionalFlag, wholeNumberFlag } from "../flags.ts"
import { toCommandHandler } from "../subcommand.ts"

export const inspectCommand = Command.make(
  "inspect",
  {
    type: Argument.String("class").pipe(Argument.withDescription("The actor's class"), Argument.optional),
    key: Argument.String("key").pipe(Argument.withDescription("The actor's key"), Argument.optional),
    table: optionalFlag("table", "Show only this field of the actor, which is a table"),
    after: optionalFlag("after", "With --table: continue after the entry with this key, written as JSON"),
    dissents: Flag.Boolean("dissents").pipe(
      Flag.withDescription("Show the evidence of the replicas' disagreements, instead of an actor"),
      Flag.withDefault(false),
    ),
    last: wholeNumberFlag("last", "Number of dissents to show, newest first", 10),
    json: jsonFlag("Print JSON, with the copy of each replica"),
    ...addressFlags,
  },
  toCommandHandler(async ({ type, key, ...options }) =>
    (await import("./inspect.ts")).inspect({
      ...options,
      type: Option.getOrUndefined(type),
      key: Option.getOrUndefined(key),
    }),
  ),
).pipe(
  Command.withDescription(
    "Show an actor's state, timers and events on each replica, without calling it. Exits with 5 if its copies have diverged.",
  ),
)
