import { Diverged, InvalidArgument, LockstepError } from "@lockstep/core"
import { LogUnavailable, UnknownGroup } from "@lockstep/nats"
import { Failure } from "@lockstep/operator/text"
import { type ApiClass, connectDynamic, type DynamicClient } from "@lockstep/runtime/dynamic"
import type { Address } from "./address.ts"
import { describeMissingGroup, isGroupRecorded } from "./missing-group.ts"
import { printable } from "../terminal.ts"

/** Connects to a project, and runs a command on it. Reports the errors of calls as a `Failure`. */
export async function withProject<Result>(
  { options, manifest }: Address,
  run: (client: DynamicClient) => Promise<Result>,
): Promise<Result> {
  try {
    await using client = await connectDynamic({ ...options, name: "lockstep-cli" })
    return await run(client)
  } catch (cause) {
    if (cause instanceof UnknownGroup && manifest !== undefined && isGroupRecorded(manifest)) {
      const { message, next } = describeMissingGroup(manifest)
      throw new Failure("failed", `${message} Nothing was sent.`, next)
    }
    if (cause instanceof UnknownGroup)
      throw new Failure(
        "usage",
        cause.message.replace(/ Check the name\..*/s, ""),
        "pass the project's name as --group, or create the group with lockstep apply",
      )
    if (cause instanceof LogUnavailable)
      throw new Failure(
        "failed",
        `${cause.detail}. Nothing was sent.`,
        cause.isRefused
          ? "check that the key and the certificates belong to these servers"
          : "check that the NATS servers run, and their address",
      )
    throw cause instanceof LockstepError ? failureOf(cause) : cause
  }
}

/** Returns the class of this name, or the only one whose name ends with it, as `shop/Wallet` does with `Wallet`. */
export function findClass(client: DynamicClient, name: string): Promise<ApiClass> {
  const { classes, groups } = client.api
  const [only, ...others] = classes.filter((one) => one.name === name || one.name.endsWith(`/${name}`))
  const isCertain = others.length === 0 && groups.every(({ problem }) => problem === undefined)
  return client.classOf(isCertain && only !== undefined ? only.name : name)
}

/** Throws a `Failure` if a group has not described its classes. */
export function checkDescribed({ api }: DynamicClient): void {
  const problems = api.groups.flatMap(({ name, problem }) =>
    problem === undefined ? [] : `group ${name}: ${problem}`,
  )
  if (problems.length > 0)
    throw new Failure(
      "failed",
      `the classes of some groups are unknown; ${problems.join("; ")}.`,
      "start the replicas (lockstep status), then run the same command again",
    )
}

function failureOf(error: LockstepError): Failure {
  const message = printable(error.message)
  if (error instanceof InvalidArgument)
    return new Failure("usage", message, "lockstep actors lists the classes and their methods")
  if (error instanceof Diverged) return new Failure("diverged", message, "lockstep status")
  if (error._tag === "Forbidden")
    return new Failure("refused", message, "pass --caller with a caller that is allowed")
  return new Failure(error.tookEffect === "no" ? "refused" : "failed", message, "lockstep status")
}
