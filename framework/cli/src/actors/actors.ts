import { setTimeout as sleep } from "node:timers/promises"
import { Overloaded } from "@lockstep/core"
import { Failure } from "@lockstep/operator/text"
import type { ApiClass, DynamicClient, KeyPage, KeyPageOptions } from "@lockstep/runtime/dynamic"
import { type AddressFlags, resolveAddress } from "../deployment/address.ts"
import { checkDescribed, findClass, withProject } from "../deployment/running-project.ts"
import { printable, printableJson } from "../terminal.ts"
import { signatureOf } from "../contract/typescript-writer.ts"
import { writeOutput } from "../data/output.ts"
import { print, printStderr } from "../subcommand.ts"

interface ActorsFlags extends AddressFlags {
  readonly type: string | undefined
  readonly prefix: string | undefined
  readonly limit: number | undefined
  readonly json: boolean
}

const PAGE_KEYS_MAX = 1000
/** Pauses before a page that was refused, as under a rate limit, is read again. */
const RETRY_PAUSES_MS = [100, 400, 1000, 2000]

/** Implements `lockstep actors`. */
export async function runActors(flags: ActorsFlags): Promise<void> {
  const { type, prefix, limit, json } = flags
  if (limit !== undefined && limit < 1)
    throw new Failure("usage", `--limit is ${limit}.`, "pass a limit of at least 1")
  if (type !== undefined)
    return withProject(resolveAddress(flags, "caller"), (client) => printKeys(client, type, flags))
  if ((prefix ?? limit) !== undefined)
    throw new Failure(
      "usage",
      "--prefix and --limit apply to the keys of a class.",
      "name the class: lockstep actors CLASS",
    )
  await withProject(resolveAddress(flags, "operator"), async (client) => {
    const { classes } = client.api
    if (json) print(printableJson(classes))
    else if (classes.length > 0) print(classes.map(textOfClass).join("\n\n"))
    checkDescribed(client)
  })
}

function textOfClass({ name, mode, group, version, methods }: ApiClass): string {
  const width = methods.some(({ workflow }) => workflow) ? "workflow".length : "command".length
  const lines = methods.map(
    (method) =>
      `  ${(method.workflow ? "workflow" : method.kind).padEnd(width)}  ${signatureOf(method)}${method.allow ? `  (only for ${method.allow.join(", ") || "nobody"})` : ""}`,
  )
  return [`${name}  (${mode.kind}, group ${group}, version ${version})`, ...lines].map(printable).join("\n")
}

async function printKeys(
  client: DynamicClient,
  type: string,
  { prefix, limit = Infinity, json }: ActorsFlags,
): Promise<void> {
  const { name } = await findClass(client, type)
  const all: Array<string> = []
  let count = 0
  let cursor: string | undefined
  do {
    const page = await readPage(client, name, {
      prefix,
      cursor,
      limit: Math.min(PAGE_KEYS_MAX, limit - count),
    })
    if (json) all.push(...page.keys)
    else if (page.keys.length > 0) await writeOutput(`${page.keys.map(textOfKey).join("\n")}\n`)
    count += page.keys.length
    cursor = page.cursor
  } while (cursor !== undefined && count < limit)
  if (json) print(printableJson(all))
  else if (count === 0)
    printStderr(
      `${printable(name)} has no actors${prefix ? ` whose keys start with ${printableJson(prefix)}` : ""}.`,
    )
}

async function readPage(client: DynamicClient, type: string, options: KeyPageOptions): Promise<KeyPage> {
  for (const pauseMs of RETRY_PAUSES_MS)
    try {
      return await client.keys(type, options)
    } catch (cause) {
      if (!(cause instanceof Overloaded)) throw cause
      await sleep(pauseMs)
    }
  return client.keys(type, options)
}

/** A key that a terminal would not show as it is, or that starts with a quote, is written as a JSON string. */
function textOfKey(key: string): string {
  return printable(key) === key && key.trim() === key && !key.startsWith('"') ? key : printableJson(key)
}
