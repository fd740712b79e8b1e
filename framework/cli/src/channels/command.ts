import { Failure } from "@lockstep/operator/text"
import * as Effect from "effect/Effect"
import { Argument, Command } from "effect/cli"
import { addressFlags, dryRunFlag, optionalFlag, switchFlag, wholeNumberFlag } from "../flags.ts"
import { toCommandHandler } from "../subcommand.ts"
import type { Target } from "./target.ts"

const targetFlags = {
  manifest: addressFlags.manifest,
  servers: optionalFlag("servers", "Connect to this URL without a manifest or a key"),
  group: optionalFlag("group", "Only this group (default: all groups of the project)"),
  timeout: wholeNumberFlag("timeout", "Maximum time to wait for each answer of the replicas, in seconds", 10),
}

const filterFlags = {
  to: optionalFlag("to", "Only messages to this `Class` or `Class.method`"),
  key: optionalFlag("key", "Only messages to actors with this key"),
  from: optionalFlag("from", "Only messages from this `Class`, `group` or `group:Class`"),
  code: optionalFlag("code", "Only messages that failed with this error code"),
  since: optionalFlag("since", "Only failures since this time or age, such as `2026-03-01T12:00Z` or `2h`"),
  before: optionalFlag("before", "Only failures before this time or age"),
}

const idsArgument = Argument.String("id").pipe(
  Argument.withDescription("Ids of dead letters, such as `shop/0/17`"),
  Argument.atLeast(0),
)

const channels = Command.make("channels", {
  json: switchFlag("json", "Print the channels as a JSON array"),
}).pipe(
  Command.withSharedFlags(targetFlags),
  Command.withDescription(
    "List the channels between partitions, and compare their two ends. Exits with 1 if one cannot deliver.",
  ),
)

const pause = Command.make("pause", {}, () =>
  Effect.flatMap(
    channels,
    changeTarget(async (target) => (await import("./channels.ts")).setPaused(target, { isPaused: true })),
  ),
).pipe(
  Command.withDescription(
    "Stop accepting messages from other partitions. Callers are still served, and senders keep their messages.",
  ),
)

const resume = Command.make("resume", {}, () =>
  Effect.flatMap(
    channels,
    changeTarget(async (target) => (await import("./channels.ts")).setPaused(target, { isPaused: false })),
  ),
).pipe(Command.withDescription("Accept messages from other partitions again."))

const reset = Command.make(
  "reset",
  {
    from: Argument.String("from").pipe(
      Argument.withDescription("The sending group or partition, such as `shop` or `shop/0`"),
    ),
    to: Argument.String("to").pipe(Argument.withDescription("The receiving group or partition")),
    dryRun: dryRunFlag,
  },
  (options) =>
    Effect.flatMap(
      channels,
      changeTarget(async (target) => (await import("./reset.ts")).resetChannels(target, options)),
    ),
).pipe(
  Command.withDescription(
    "Restart channels whose ends have different histories, and print the batches that are skipped, orphaned or lost.",
  ),
)

const limits = Command.make(
  "limits",
  {
    assignments: Argument.String("name=value").pipe(
      Argument.withDescription("Limits to change, such as `classBacklogBytes=128MiB`"),
      Argument.atLeast(0),
    ),
    json: switchFlag("json", "Print each partition's limits as JSON"),
  },
  ({ assignments, json }) =>
    Effect.flatMap(
      channels,
      onTarget(
        async (target) => {
          const { parseLimits, setLimits } = await import("./limits.ts")
          await setLimits(target, parseLimits(assignments), { json })
        },
        { isChange: assignments.length > 0 },
      ),
    ),
).pipe(Command.withDescription("Show or change the limits of messages, timers and events."))

export const channelsCommand = channels.pipe(
  Command.withHandler((options) =>
    onTarget(async (target) => (await import("./channels.ts")).listChannels(target, options))(options),
  ),
  Command.withSubcommands([pause, resume, reset, limits]),
)

const deadLetters = Command.make("dead-letters", {
  limit: wholeNumberFlag("limit", "Maximum number of dead letters to list, or 0 for all", 50),
  after: optionalFlag("after", "Continue the list after the dead letter with this id"),
  json: switchFlag("json", "Print one line of JSON per dead letter"),
}).pipe(
  Command.withSharedFlags({ ...targetFlags, ...filterFlags }),
  Command.withDescription("List the messages that have failed, with their senders, arguments and errors."),
)

const show = Command.make(
  "show",
  {
    ids: Argument.String("id").pipe(
      Argument.withDescription("Ids of dead letters, such as `shop/0/17`"),
      Argument.atLeast(1),
    ),
    json: switchFlag("json", "Print one line of JSON per dead letter"),
  },
  (own) =>
    Effect.flatMap(deadLetters, (shared) =>
      onTarget(async (target) =>
        (await import("./dead-letters.ts")).listDeadLetters(target, {
          ...shared,
          ...own,
          after: undefined,
          limit: 0,
        }),
      )(shared),
    ),
).pipe(Command.withDescription("Print dead letters with their whole arguments and errors."))

export const deadLettersCommand = deadLetters.pipe(
  Command.withHandler((options) =>
    onTarget(async (target) =>
      (await import("./dead-letters.ts")).listDeadLetters(target, { ...options, ids: [] }),
    )(options),
  ),
  Command.withSubcommands([
    show,
    settleCommand("retry", "Execute dead letters again, in the order in which they arrived."),
    settleCommand("drop", "Delete dead letters for good."),
  ]),
)

function settleCommand(name: "retry" | "drop", description: string) {
  const flags = {
    ids: idsArgument,
    all: switchFlag("all", "All dead letters that match the filters"),
    dryRun: dryRunFlag,
  }
  const action = name === "retry" ? "Retry" : "Drop"
  return Command.make(name, flags, (own) =>
    Effect.flatMap(deadLetters, (shared) =>
      own.all === own.ids.length > 0
        ? Effect.fail(
            new Failure(
              "usage",
              `${name} needs either the ids of dead letters or --all. Nothing was changed.`,
              `lockstep dead-letters ${name} --all --dry-run`,
            ),
          )
        : changeTarget(async (target) =>
            (await import("./dead-letters.ts")).settleDeadLetters(target, { ...shared, ...own, action }),
          )(shared),
    ),
  ).pipe(Command.withDescription(description))
}

function changeTarget(run: (target: Target) => Promise<void>) {
  return onTarget(run, { isChange: true })
}

function onTarget(run: (target: Target) => Promise<void>, { isChange = false } = {}) {
  return toCommandHandler(async (flags: Command.Command.Config.Infer<typeof targetFlags>) => {
    const { withTarget } = await import("./target.ts")
    await withTarget({ ...flags, isChange, timeoutMs: 1000 * flags.timeout }, run)
  })
}
