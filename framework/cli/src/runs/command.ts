import { Argument, Command } from "effect/cli"
import { addressFlags, callerFlag, dryRunFlag, jsonFlag, optionalFlag, wholeNumberFlag } from "../flags.ts"
import { toCommandHandler } from "../subcommand.ts"

const id = Argument.String("id").pipe(Argument.withDescription("Id of the run, which begins with `run_`"))

const operatorFlags = {
  manifest: addressFlags.manifest,
  servers: optionalFlag("servers", "Connect to this URL without a manifest or a key"),
  timeout: wholeNumberFlag("timeout", "Maximum time to wait for each answer of the replicas, in seconds", 10),
}

const filterFlags = {
  state: optionalFlag("state", "Only runs in these states, separated by commas, such as `open` or `failed`"),
  workflow: optionalFlag("workflow", "Only runs of this `Class` or `Class.method`"),
  key: optionalFlag("key", "Only runs of actors with this key"),
  group: optionalFlag("group", "Only this group (default: all groups of the project)"),
}

const show = Command.make(
  "show",
  { id, json: jsonFlag("Print the run and its steps as JSON"), ...operatorFlags },
  toCommandHandler(async (flags) => (await import("./runs.ts")).showRun(flags)),
).pipe(Command.withDescription("Print a run's input and steps, and what it waits for or how it has ended."))

const result = Command.make(
  "result",
  { id, json: jsonFlag("Print the result or the error as JSON"), ...operatorFlags },
  toCommandHandler(async (flags) => (await import("./runs.ts")).printResult(flags)),
).pipe(
  Command.withDescription("Wait for a run to end, and print its result. Exits with 1 unless it completes."),
)

/** An action takes the id of one run, or a filter. */
const actionFlags = {
  id: id.pipe(Argument.withDefault(undefined)),
  ...filterFlags,
  dryRun: dryRunFlag,
  json: jsonFlag("Print one line of JSON per selected run"),
  ...operatorFlags,
}

function actionCommand(action: "resume" | "restart" | "terminate", description: string) {
  return Command.make(
    action,
    actionFlags,
    toCommandHandler(async (flags) => (await import("./actions.ts")).changeRuns(action, flags)),
  ).pipe(Command.withDescription(description))
}

const resume = actionCommand("resume", "Let suspended runs try again, from the step at which they stopped.")
const restart = actionCommand(
  "restart",
  "Start new runs with the input of failed, cancelled or terminated ones.",
)
const terminate = actionCommand("terminate", "End runs at once, without undoing their steps.")

const cancel = Command.make(
  "cancel",
  {
    ...actionFlags,
    caller: callerFlag,
    ...addressFlags,
    group: optionalFlag(
      "group",
      "With a filter: only this group. With an id and --servers: the project's default group",
    ),
  },
  toCommandHandler(async (flags) => (await import("./cancel.ts")).cancelRuns(flags)),
).pipe(
  Command.withDescription(
    "Ask runs to stop and to undo their steps: one as a caller that may start it, or many as the operator.",
  ),
)

export const runsCommand = Command.make(
  "runs",
  {
    ...filterFlags,
    limit: wholeNumberFlag("limit", "Maximum number of runs to list, or 0 for all", 50),
    json: jsonFlag("Print one line of JSON per run"),
    ...operatorFlags,
  },
  toCommandHandler(async (flags) => (await import("./runs.ts")).listRuns(flags)),
).pipe(
  Command.withDescription("List the runs of workflows, newest first."),
  Command.withSubcommands([show, result, resume, restart, cancel, terminate]),
)
