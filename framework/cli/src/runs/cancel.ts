import { ActorError } from "@lockstep/core"
import { type AddressFlags, resolveAddress } from "../deployment/address.ts"
import { withProject } from "../deployment/running-project.ts"
import { print } from "../subcommand.ts"
import { addressOfRun, unknownRun } from "./run-text.ts"

/** Implements `lockstep runs cancel`. A cancellation is a call, so the workflow's `allow` list applies. */
export async function cancelRun(flags: AddressFlags & { readonly id: string }): Promise<void> {
  const { id } = flags
  addressOfRun(id)
  await withProject(resolveAddress(flags, "caller"), async (client) => {
    const { state } = await client
      .run(id)
      .cancel()
      .catch((cause: unknown) => {
        throw cause instanceof ActorError && cause.code === "UnknownRun" ? unknownRun(id) : cause
      })
    if (state === "suspended")
      print("The run is suspended. The cancellation takes effect when a matching build resumes it.")
    else if (state === "running" || state === "compensating")
      print(`The run was asked to stop, and is ${state}.`)
    else print(`The run has ended: ${state}.`)
  })
}
