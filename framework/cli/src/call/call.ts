import { inspect } from "node:util"
import { ActorError, LockstepError, NoQuorum, OutcomeUnknown } from "@lockstep/core"
import { Failure } from "@lockstep/operator/text"
import type { Reads } from "@lockstep/replication"
import {
  alternativesOf,
  type ApiMethod,
  type ApiParameter,
  argumentsFromJson,
  type CallResult,
  type DynamicClient,
  InvalidJson,
  type Json,
  jsonFromText,
  parseJson,
  tagOf,
  toJson,
} from "@lockstep/runtime/dynamic"
import { signatureOf } from "../contract/typescript-writer.ts"
import { print, printStderr } from "../subcommand.ts"
import { type AddressFlags, announceTarget, resolveAddress } from "../deployment/address.ts"
import { findClass, withProject } from "../deployment/running-project.ts"
import { printable, printableJson, printableLines } from "../terminal.ts"

interface CallFlags extends AddressFlags {
  readonly type: string
  readonly key: string
  readonly method: string
  readonly values: ReadonlyArray<string>
  readonly body: string | undefined
  readonly idempotencyKey: string | undefined
  readonly reads: string | undefined
  readonly session: string | undefined
  readonly wait: boolean
  readonly json: boolean
}

/** Implements `lockstep call`. */
export async function runCall(flags: CallFlags): Promise<void> {
  if (flags.body !== undefined && flags.values.length > 0)
    throw new Failure(
      "usage",
      "the arguments are given twice.",
      "pass them after the method or in --args, not both",
    )
  const { key, idempotencyKey, session } = flags
  const options = { idempotencyKey, session, reads: readsOf(flags.reads) }
  const address = resolveAddress(flags, "caller")
  await withProject(address, async (client) => {
    let method: ApiMethod | undefined
    try {
      const { name } = await findClass(client, flags.type)
      method = await client.methodOf(name, flags.method)
      if (flags.wait && method.workflow === undefined)
        throw new Failure(
          "usage",
          printable(`${method.target} is not a workflow. Nothing was sent.`),
          "leave out --wait",
        )
      const args = await argumentsFromJson(method, bodyOf(method, flags))
      if (method.kind !== "query") announceTarget(address)
      const called = await client.call(name, key, method.name, args, options)
      if (method.workflow === undefined) printResult(called, flags)
      else await followRun(client, called, flags)
    } catch (cause) {
      if (!(cause instanceof LockstepError)) throw cause
      if (flags.json) print(printableJson({ error: jsonOfError(cause) }))
      throw (method && failureOf(cause, method, flags)) ?? cause
    }
  })
}

function printResult(
  { result, ...others }: CallResult & { readonly run?: string },
  { json }: CallFlags,
): void {
  if (json) print(printableJson({ result: toJson(result), ...others }))
  else if (result === undefined) printStderr("Done. The method returned nothing.")
  else print(textOf(result))
}

/** Prints the id of a run that has started, or with `--wait` its result. */
async function followRun(client: DynamicClient, started: CallResult, flags: CallFlags): Promise<void> {
  const handle = client.run(String(started.result))
  const run = handle.id
  if (!flags.wait) return flags.json ? printResult({ ...started, run }, flags) : print(run)
  printStderr(`Waiting for ${run}. Ctrl-C ends only the wait.`)
  try {
    printResult({ ...started, result: await handle.result(), run }, flags)
  } catch (cause) {
    if (!(cause instanceof LockstepError)) throw cause
    if (flags.json) print(printableJson({ error: jsonOfError(cause), run }))
    if (!(cause instanceof ActorError))
      throw new Failure(
        "failed",
        printable(`the run has started, but its result could not be read. ${cause.message}`),
        "lockstep runs",
      )
    const data = cause.data === undefined ? "" : ` ${textOf(cause.data)}`
    throw new Failure("failed", `the run ended with ${printable(cause.code)}${data}.`, "lockstep runs")
  }
}

function readsOf(text: string | undefined): Reads | undefined {
  if (text === undefined || text === "linearizable" || text === "eventual") return text
  if (/^\d+(ms)?$/.test(text)) return { maxStalenessMs: Number.parseInt(text, 10) }
  throw new Failure(
    "usage",
    `${printableJson(text)} is not a read consistency.`,
    "pass linearizable, eventual, or a staleness such as 500ms",
  )
}

function bodyOf({ parameters }: ApiMethod, { body, values }: CallFlags): Json {
  return body === undefined ? values.map((text, i) => jsonOfArgument(parameters[i], text)) : parseJson(body)
}

/** Like `jsonFromText`, but also reads `12n` as a bigint, and a day as a date. */
function jsonOfArgument(parameter: ApiParameter | undefined, text: string): Json {
  const schema = parameter?.schema ?? {}
  const [only, ...others] = (alternativesOf(schema) ?? [schema]).filter(({ type }) => type !== "null")
  const tag = only === undefined || others.length > 0 ? undefined : tagOf(only)
  if (tag === "$bigint" && /^-?\d+n?$/.test(text)) return { $bigint: String(BigInt(text.replace("n", ""))) }
  if (tag === "$date" && /^\d{4}-[\d-]+$/.test(text)) return { $date: `${text}T00:00:00Z` }
  return jsonFromText(parameter, text)
}

function textOf(value: unknown): string {
  const unlimited = { depth: null, maxArrayLength: null, maxStringLength: null }
  return printableLines(inspect(value, unlimited))
}

function jsonOfError(error: LockstepError): Json {
  const { _tag: name, message, tookEffect } = error
  return {
    name,
    message,
    tookEffect,
    ...(error instanceof ActorError && {
      code: error.code,
      ...(error.data !== undefined && { data: toJson(error.data) }),
    }),
    ...(error instanceof InvalidJson && { path: error.path }),
  }
}

/** Returns the failure for an error whose own message suits a program better than a terminal. */
function failureOf(
  error: LockstepError,
  method: ApiMethod,
  { idempotencyKey }: CallFlags,
): Failure | undefined {
  const isCommand = method.kind === "command"
  if (error instanceof InvalidJson)
    return new Failure(
      "usage",
      printable(`${error.detail}. Nothing was sent.`),
      printable(`pass the arguments of ${signatureOf(method)}`),
    )
  if (error instanceof ActorError) {
    const effect =
      error.tookEffect === "yes" ? " Changes that it made before were kept." : " Nothing was changed."
    const data = error.data === undefined ? "" : ` ${textOf(error.data)}`
    return new Failure(
      "failed",
      `${printable(`${method.target} threw ${error.code}`)}${data}.${isCommand ? effect : ""}`,
      "see the method's code, or the replicas' log for an unexpected error",
    )
  }
  if (!(error instanceof NoQuorum || error instanceof OutcomeUnknown)) return undefined
  const problem = `${printable(method.target)} got too few replies in time${error.missing.length > 0 ? `, and none from ${error.missing.join(", ")}` : ""}.`
  if (!isCommand || error.tookEffect === "no")
    return new Failure("refused", `${problem} Nothing was changed.`, "lockstep status")
  const message = `${problem} The command may still take effect.`
  return idempotencyKey === undefined
    ? new Failure("failed", message, "check the actor's state before you repeat the command")
    : new Failure("unfinished", message, "run the same command again: its idempotency key makes that safe")
}
