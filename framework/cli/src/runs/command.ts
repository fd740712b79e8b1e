import { Argument, Command } from "effect/cli"
import { addressFlags, callerFlag, dryRunFlag, jsonFlag, optionalFlag, wholeNumberFlag } from "../flags.ts"
import { toCommandHandler } from "../subcommand.ts"

const id = Argument.String("id").pipe(Argument.withDescription("Id of the run, which begins with `run_`"))

const operatorFlags = {
  manifest: addressFlags.manifest,
  servers: optionalFlag("servers", "Connect to this URL without a manifest or a key"),
  timeout: wholeNumberFlag("timeout", "Maximum time to wait for each answer of the replicas, in seconds", 10),
}

const show = Command.make(
  "show",
  { id, json: jsonFlag("Print the run and its steps as JSON"), ...operatorFlags },
  toCommandHandler(async (flags) => (await import("./runs.ts")).showRun(flags)),
).pipe(Command.withDescription("Print a run's steps, and what it waits for or how it has ended."))

const result = Command.make(
  "result",
  { id, json: jsonFlag("Print the result or the error as JSON"), ...operatorFlags },
  toCommandHandler(async (flags) => (await import("./runs.ts")).printResult(flags)),
).pipe(
  Command.withDescription("Wait for a run to end, and print its result. Exits with 1 unless it completes."),
)

const cancel = Command.make(
  "cancel",
  { id, caller: callerFlag, ...addressFlags },
  toCommandHandler(async (flags) => (await import("./cancel.ts")).cancelRun(flags)),
).pipe(Command.withDescription("Ask a run to stop and to undo its steps, as a caller that may start it."))

const terminate = Command.make(
  "terminate",
  { id, dryRun: dryRunFlag, ...operatorFlags },
  toCommandHandler(async (flags) => (await import("./runs.ts")).terminateRun(flags)),
).pipe(Command.withDescription("End a run at once, without undoing its steps."))

export const runsCommand = Command.make(
  "runs",
  {
    state: optionalFlag(
      "state",
      "Only runs in these states, separated by commas, such as `open` or `failed`",
    ),
    workflow: optionalFlag("workflow", "Only runs of this `Class` or `Class.method`"),
    key: optionalFlag("key", "Only runs of actors with this key"),
    group: optionalFlag("group", "Only this group (default: all groups of the project)"),
    limit: wholeNumberFlag("limit", "Maximum number of runs to list, or 0 for all", 50),
    json: jsonFlag("Print one line of JSON per run"),
    ...operatorFlags,
  },
  toCommandHandler(async (flags) => (await import("./runs.ts")).listRuns(flags)),
).pipe(
  Command.withDescription("List the runs of workflows, newest first."),
  Command.withSubcommands([show, result, cancel, terminate]),
)
