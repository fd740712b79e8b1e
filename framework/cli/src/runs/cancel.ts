import { ActorError } from "@lockstep/core"
import { Failure } from "@lockstep/operator/text"
import { type AddressFlags, announceTarget, resolveAddress } from "../deployment/address.ts"
import { withProject } from "../deployment/running-project.ts"
import { print } from "../subcommand.ts"
import { printableJson } from "../terminal.ts"
import { type ActionFlags, changeRuns, hasFilter } from "./actions.ts"
import { addressOfRun, unknownRun } from "./run-text.ts"

/** Implements `lockstep runs cancel`. The cancellation of one run is a call, so the workflow's `allow` list applies. */
export async function cancelRuns(flags: AddressFlags & ActionFlags): Promise<void> {
  const { id } = flags
  if (id === undefined || flags.dryRun || hasFilter(flags)) {
    if ((flags.caller ?? flags.keyFile ?? flags.caFile) === undefined) return changeRuns("cancel", flags)
    throw new Failure(
      "usage",
      "a filter and --dry-run need the operator's key, so they do not go with --caller, --key-file or --ca-file.",
      "leave out that flag, and pass --manifest",
    )
  }
  addressOfRun(id)
  const address = resolveAddress(flags, "caller")
  announceTarget(address)
  await withProject(address, async (client) => {
    const { state, mismatch } = await client
      .run(id)
      .cancel()
      .catch((cause: unknown) => {
        throw cause instanceof ActorError && cause.code === "UnknownRun" ? unknownRun(id) : cause
      })
    if (flags.json) print(printableJson({ id, state, mismatch }))
    else if (state === "suspended")
      print("The run is suspended. The cancellation takes effect when a matching build resumes it.")
    else if (state === "running" || state === "compensating")
      print(`The run was asked to stop, and is ${state}.`)
    else print(`The run has ended: ${state}.`)
  })
}
